"""The names that a Celery application has in the cluster, given its ``uring_prefix``."""

from __future__ import annotations

ACTIVE_BEAT = "active-beat"
"""The suffix of the schedule that only the active beat of ``uring.database`` runs."""
DELAYED_TASKS = "delayed-tasks"
"""The suffix of the set of timers that ``send_later`` uses."""
# These are below schedules/, which the token of each beat can write.
ELECTION = "schedules/beats/election/"
SENT = "schedules/beats/sent/"
UNRECORDED = "schedules/beats/unrecorded/"


def delayed_tasks(prefix: str) -> str:
    """Return the name of the set of timers, which cannot contain a slash."""
    return prefix.replace("/", ".") + DELAYED_TASKS
