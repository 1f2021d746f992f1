"""Marks the time in which an integration prepares to call a job.

An error or a timeout in that time is not the job's fault.  The worker then waits, reports the
problem, and starts the same attempt again.
"""

from __future__ import annotations

from uring.client.jobs.run import Executing, Phase
from uring.integrations.sql.backend import core_of
from uring.integrations.sql.fence_table import Holder, require_held


def begin_preparation(run: Holder) -> None:
    if (execution := _execution_of(run)) is not None:
        execution.phase = "preparing"


def end_preparation(run: Holder) -> None:
    """Call this right before the user's function.  Raises LockLost if it is too late for that."""
    _enter(run, "running")


def begin_commit(run: Holder) -> None:
    """Call this right after the user's function.  A slow commit is not the job's fault either."""
    _enter(run, "committing")


def phase_of(run: Holder) -> Phase | None:
    """Return None for a local run."""
    execution = _execution_of(run)
    return None if execution is None else execution.phase


def mark_skipped(run: Holder) -> None:
    """Keep the history from showing a success for a run that had nothing to do."""
    if (execution := _execution_of(run)) is not None:
        execution.is_skipped = True


def _enter(run: Holder, phase: Phase) -> None:
    require_held(run)
    if (execution := _execution_of(run)) is not None:
        execution.restart_clock()
        execution.phase = phase


def _execution_of(run: Holder) -> Executing | None:
    execution: Executing | None = core_of(run)._execution
    return execution
