"""The names under which ``steering.py`` imports the outbox's guard keys."""

from uring.integrations.sql.outbox_guards import Guard as Fence
from uring.integrations.sql.outbox_guards import guard_key as fence_key

__all__ = ["Fence", "fence_key"]
