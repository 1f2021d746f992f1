"""Tells the worker which phase an attempt is in: preparing, running the job, or committing.

While preparing, an integration does its own work before it calls the job, such as opening a
transaction.  An error or a timeout in that phase is not the job's fault, so it does not use up a
retry.  The worker waits, reports the problem, and restarts the same attempt.
"""

from uring.client.internal import context_of, execution_of
from uring.client.jobs.run import Phase
from uring.integrations.sql.fence_table import Holder, require_held


def begin_preparation(run: Holder) -> None:
    if (execution := execution_of(run)) is not None:
        execution.phase = "preparing"


def end_preparation(run: Holder) -> None:
    """Mark the start of the user's function.  Raises LockLost if this worker has lost the run."""
    _enter(run, "running")


def begin_commit(run: Holder) -> None:
    """Mark the end of the user's function, so that a slow commit is not blamed on the job."""
    _enter(run, "committing")


def phase_of(run: Holder) -> Phase | None:
    """Return the attempt's current phase, or None for a test run without a worker."""
    execution = execution_of(run)
    return None if execution is None else execution.phase


def note_answer(run: Holder) -> None:
    """Record that the database still answers, although the preparation is taking long."""
    if (execution := execution_of(run)) is not None:
        execution.heard_at = context_of(run).runtime.seconds()


def note_disconnect(run: Holder) -> bool:
    """Record that the job has lost its connection, and return whether that is still excused."""
    if (execution := execution_of(run)) is None:
        return False
    execution.is_disconnected = True
    return execution.excuses_disconnect


def mark_skipped(run: Holder) -> None:
    """Record the attempt as skipped rather than succeeded, because the job did not take effect."""
    if (execution := execution_of(run)) is not None:
        execution.is_skipped = True


def mark_duplicate(run: Holder) -> None:
    """Record that the job was not called, because an earlier attempt of the run has committed."""
    if (execution := execution_of(run)) is not None:
        execution.is_duplicate = True


def _enter(run: Holder, phase: Phase) -> None:
    require_held(run)
    if (execution := execution_of(run)) is not None:
        execution.restart_clock()
        execution.phase = phase
