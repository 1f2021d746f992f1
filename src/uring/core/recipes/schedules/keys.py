"""The key prefixes of schedules, which docs/internals/jobs.md describes."""

from __future__ import annotations

PREFIX = "schedules/"
LIVE = f"{PREFIX}live/"
"""The prefix of the keys that are watched by every process that runs schedules."""
STATE = f"{LIVE}state/"
RUN = f"{LIVE}run/"
WORKER = f"{LIVE}worker/"
CRASHES = f"{LIVE}crashes/"
HISTORY = f"{PREFIX}history/"
REMOVED = f"{PREFIX}removed/"
"""The prefix under which a removed schedule's state is kept briefly, in case its process restarts.

It is used only for schedules whose due times come from another scheduler, such as Celery beat.
"""
