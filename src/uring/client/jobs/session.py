"""The session of a worker for schedules or timers."""

from collections.abc import Awaitable

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.clock import JobClock
from uring.client.leases.session import Session
from uring.client.problems import LapsingProblem, Problem
from uring.client.workers.joining import JoinLoop
from uring.errors import UringError


class JobSession(Session):
    """A Session for running jobs.  It adds a clock for due times, and reports a full cluster."""

    def __init__(self, context: Context, folder: str, ttl: float, silent_for: float | None) -> None:
        subject = f"the worker in {folder}"
        self.no_space = LapsingProblem(context, subject, kind="cluster")
        self._refusal = Problem(context, subject, kind="cluster")
        joining = JoinLoop(
            context,
            subject,
            self._refusal,
            "cannot register",
            reports_outages=False,
            is_starting=True,
        )
        super().__init__(context, folder, ttl, joining, silent_for)
        self.clock = JobClock(context, self.publish_soon)

    def open(self, *tasks: Awaitable[None]) -> None:
        super().open(*tasks, self.clock.follow())

    async def _prepare(self) -> None:
        await self.clock.compare(self.ttl)

    def _on_closed(self) -> None:
        self.no_space.resolve()
        self._refusal.withdraw()

    async def tried(self, work: Awaitable[object]) -> bool:
        """Await ``work``, and return True.  After a transient error, sleep and return False."""
        try:
            await work
        except UringError as error:
            if not is_transient(error):
                raise
            await self.runtime.sleep(RETRY_SECONDS)
            return False
        return True
