"""A schedule's history: its most recent attempts, stored in a ring buffer of keys."""

from collections.abc import Sequence

from uring.core.recipes.jobs.schedules.keys import CRASHES, HISTORY, STATE
from uring.core.recipes.jobs.schedules.state import PastAttempt, State
from uring.core.recipes.stored_json import decode

HISTORY_LENGTH = 20


def history_key(name: str, count: int) -> str:
    """Return the key that stores attempt number ``count``.  The keys are reused cyclically."""
    return f"{HISTORY}{name}/{count % HISTORY_LENGTH:02}"


def history_keys(name: str) -> list[str]:
    return [history_key(name, slot) for slot in range(HISTORY_LENGTH)]


def all_keys(name: str) -> list[str]:
    """Return all keys that a schedule can have between runs, starting with its state key."""
    return [STATE + name, CRASHES + name, *history_keys(name)]


def past_attempts(state: State, history: Sequence[str | bytes | None]) -> list[PastAttempt]:
    """Return the finished attempts, newest first, given the values of ``history_keys``."""
    values = (history[(state.count - back) % HISTORY_LENGTH] for back in range(HISTORY_LENGTH))
    attempts = [attempt for each in values if each and (attempt := decode(PastAttempt, each))]
    current = state.current
    if current is None or len(attempts) < HISTORY_LENGTH:
        return attempts
    is_over = (attempts[0].due, attempts[0].attempt) == (current.due, current.attempt)
    # The history is a full ring buffer, and an attempt is written to it only when it ends.  While
    # the current attempt is running, its entry (the first) still holds the oldest attempt, so drop
    # that entry.
    return attempts if is_over else attempts[1:]
