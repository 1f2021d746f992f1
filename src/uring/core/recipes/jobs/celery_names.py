"""The names that a Celery application uses in the cluster, based on its ``uring_prefix``."""

ACTIVE_BEAT = "active-beat"
"""The name suffix of the heartbeat schedule of the ``uring.database`` scheduler.

Only the active Celery beat process runs this schedule, so it is overdue if no beat is active.
"""
DELAYED_TASKS = "delayed-tasks"
"""The name suffix of the timer set that ``send_later`` uses."""
# The following keys are below schedules/, because the access token of every Celery beat process can
# write to that prefix.
ELECTION = "schedules/beats/election/"
UNRECORDED = "schedules/beats/unrecorded/"


def delayed_tasks(prefix: str) -> str:
    """Return the name of an application's timer set, with the slashes in ``prefix`` replaced."""
    return prefix.replace("/", ".") + DELAYED_TASKS
