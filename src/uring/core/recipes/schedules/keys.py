"""The key prefixes of schedules, which docs/reference/schedules.md describes."""

from __future__ import annotations

LIVE = "schedules/live/"
"""The prefix that every process that runs schedules watches."""
STATE = f"{LIVE}state/"
RUN = f"{LIVE}run/"
WORKER = f"{LIVE}worker/"
CRASHES = f"{LIVE}crashes/"
HISTORY = "schedules/history/"
REMOVED = "schedules/removed/"
"""The prefix for the states of external schedules that no process runs any more.  They expire."""
