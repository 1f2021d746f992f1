"""The key prefixes of schedules, which docs/reference/schedules.md describes."""

from __future__ import annotations

LIVE = "schedules/live/"
"""The prefix of the keys that are watched by every process that runs schedules."""
STATE = f"{LIVE}state/"
RUN = f"{LIVE}run/"
WORKER = f"{LIVE}worker/"
CRASHES = f"{LIVE}crashes/"
HISTORY = "schedules/history/"
REMOVED = "schedules/removed/"
"""The prefix of the expiring keys that keep a schedule's state after no process runs it any more.

It is used only for schedules whose due times come from another scheduler, such as Celery beat.
"""
