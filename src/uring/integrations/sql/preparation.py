"""Marks the time in which an integration prepares to call a job.

An error or a timeout in that time is not the job's fault.  The worker then waits, reports the
problem, and starts the same attempt again.
"""

from __future__ import annotations

from uring.integrations.sql.backend import core_of
from uring.integrations.sql.fence_table import Holder, require_held


def begin_preparation(run: Holder) -> None:
    core_of(run)._is_preparing = True


def end_preparation(run: Holder) -> None:
    """Call this right before the user's function.  Raises LockLost if it is too late for that."""
    require_held(run)
    core_of(run)._start_clock()
    core_of(run)._is_preparing = False


def begin_commit(run: Holder) -> None:
    """Call this right after the user's function.  A slow commit is not the job's fault either."""
    require_held(run)
    core_of(run)._start_clock()
    core_of(run)._is_committing = True


def mark_skipped(run: Holder) -> None:
    """Keep the history from showing a success for a run that had nothing to do."""
    core_of(run)._is_skipped = True
