"""The outbox under faults, for Django and SQLAlchemy.  Start with ``__main__.py``."""

NAMES, TIMERS, BACKLOG = 200, "mixed", "backlog"
TTL_SECONDS = 2
