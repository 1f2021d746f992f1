"""The session of a worker for schedules or timers."""

from __future__ import annotations

from collections.abc import Awaitable
from typing import TYPE_CHECKING

from uring.client.errors import RETRY_SECONDS, is_transient
from uring.client.jobs.clock import JobClock
from uring.client.problems import LapsingProblem, Problem
from uring.client.session import Session
from uring.errors import DiskFull, UringError

if TYPE_CHECKING:
    from uring.client.context import Context


class JobSession(Session):
    """A Session for running jobs.  It adds a clock for due times, and reports a full cluster."""

    def __init__(self, context: Context, folder: str, ttl: float, silent_for: float | None) -> None:
        super().__init__(context, folder, ttl, silent_for)
        self.no_space = LapsingProblem(context, f"the worker in {folder}", kind="cluster")
        self._unregistered = Problem(context, f"the worker in {folder}", kind="cluster")
        self.clock = JobClock(context, self.publish_soon)

    def open(self, *tasks: Awaitable[None]) -> None:
        super().open(*tasks, self.clock.follow())

    async def _prepare(self) -> None:
        await self.clock.compare(self.ttl)

    async def publish(self) -> None:
        try:
            await super().publish()
        except DiskFull as error:
            self._unregistered.report(f"cannot register: {error}")
            raise
        self._unregistered.resolve()

    def _on_closed(self) -> None:
        self.no_space.resolve()
        self._unregistered.resolve()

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
