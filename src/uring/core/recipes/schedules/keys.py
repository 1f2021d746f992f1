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
"""The prefix under which a removed schedule's state is kept briefly, in case its process restarts.

It is used only for schedules whose due times come from another scheduler, such as Celery beat.
"""
