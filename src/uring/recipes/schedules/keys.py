"""The names of the keys of schedules, which docs/reference/schedules.md describes."""

from __future__ import annotations

LIVE = "schedules/live/"
"""The keys that all processes watch."""
STATE, RUN, WORKER = f"{LIVE}state/", f"{LIVE}run/", f"{LIVE}worker/"
CRASHES = f"{LIVE}crashes/"
HISTORY = "schedules/history/"
REMOVED = "schedules/removed/"
"""The states of external schedules that no process offers any more; they expire."""
HISTORY_LENGTH = 20


def history_key(name: str, count: int) -> str:
    """Return the key of an attempt, which a later one overwrites."""
    return f"{HISTORY}{name}/{count % HISTORY_LENGTH:02}"


def history_keys(name: str) -> list[str]:
    return [history_key(name, slot) for slot in range(HISTORY_LENGTH)]


def all_keys(name: str) -> list[str]:
    """Return the keys that a schedule can have between its runs, that of its state first."""
    return [STATE + name, CRASHES + name, *history_keys(name)]
