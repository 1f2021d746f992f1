"""Finds space in a full cluster for the timers that a running job sets.

The timers first use the headroom.  If that is used up, a one-off timer's job can still set one
*successor* of about its own size.  Otherwise, a backlog of such jobs would wait for the space that
only they can free.  Any other timer waits.
"""

from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS
from uring.client.jobs.run import Executing, Run
from uring.client.problems import Problem
from uring.core.recipes.jobs.timers import Record
from uring.core.recipes.quota_hints import Hint
from uring.errors import UringError

SUCCESSOR_EXTRA_BYTES = 256
"""By how much a successor's data may exceed that of the running timer."""


class JobSpace:
    """Handles the refusals of one call of ``set`` or ``set_many``."""

    def __init__(
        self, context: Context, execution: Executing, problem: Problem, renews: bool
    ) -> None:
        # A timer that sets itself again is its own successor, so it cannot have another one.
        self.first_hint = Hint.FROM_JOB if renews and execution.has_successor else None
        self._renews = renews
        self._runtime = context.runtime
        self._execution = execution
        self._problem = problem

    async def next_hint(
        self, refused: Hint | None, records: Sequence[Record | None], error: UringError
    ) -> Hint | None:
        """Return the hint for the next try, once that is due, or raise ``error``."""
        if refused is None:
            return Hint.FROM_JOB
        if self._is_successor(records):
            self._execution.vacated = None
            self._execution.has_successor = True
            return Hint.SUCCESSOR
        if self._execution.wait_for_space():
            self._problem.report(f"is waiting for space to set a timer: {error}")
            await self._runtime.sleep(RETRY_SECONDS)
        if not self._execution.wait_for_space():
            raise error
        return refused if refused is Hint.SUCCESSOR else self.first_hint

    def _is_successor(self, records: Sequence[Record | None]) -> bool:
        own = self._execution.vacated
        if own is None or len(records) != 1:
            return False
        # A timer that recurs or keeps snoozing would get a successor each time, and never leave.
        if (own.is_recurring or own.snoozes) and not self._renews:
            return False
        new = records[0]
        return new is not None and len(new.data) <= len(own.data) + SUCCESSOR_EXTRA_BYTES


@contextmanager
def job_space(
    context: Context, run: Run | None, set_name: str, names: Collection[str]
) -> Iterator[JobSpace | None]:
    """Wrap a call that sets the timers ``names``.  Yields None unless a job makes the call."""
    if run is None or (execution := run._execution) is None:
        yield None
        return
    problem = Problem(context, f"a job of {run.name!r}", kind="cluster")
    renews = run.name == set_name and run.timer in names
    try:
        yield JobSpace(context, execution, problem, renews)
    finally:
        problem.resolve()
        if renews:
            execution.vacated = None
