"""The names of the keys of schedules, which docs/reference/schedules.md describes."""

from __future__ import annotations

LIVE = "schedules/live/"
"""The keys that all processes watch."""
STATE = f"{LIVE}state/"
RUN = f"{LIVE}run/"
WORKER = f"{LIVE}worker/"
CRASHES = f"{LIVE}crashes/"
HISTORY = "schedules/history/"
REMOVED = "schedules/removed/"
"""The states of external schedules that no process offers any more; they expire."""
