"""Logs what a stopping worker waits for, and limits that wait to its ``shutdown_timeout``."""

import math
from collections.abc import Callable

from uring.client.jobs.execution import GRACE_SECONDS
from uring.client.jobs.job import Job
from uring.utils.runtime.base import Cancellable, Condition, Runtime, Task

FIRST_LOG_SECONDS = 0.5
LOG_SECONDS = 10.0
NAMED_RUNS_MAX = 5
HANDOVER_SECONDS = 1.0
"""How long a worker tries to hand its interrupted runs over.  The cluster may be unreachable."""


class Drain:
    """The time from a worker's ``stop()`` to its end.  Its methods run in the event loop."""

    def __init__(
        self, runtime: Runtime, title: str, job: Job | None, on_timeout: Callable[[], None]
    ) -> None:
        self.timeout = math.inf
        self._runtime = runtime
        self._title = title
        self._job = job
        self._on_timeout = on_timeout
        self._began: float | None = None
        self._is_closed = False
        self._changed = Condition(runtime)
        self._log_timer: Cancellable | None = None
        self._timeout_timer: Cancellable | None = None

    def limit(self, seconds: float | None) -> None:
        """Lower the timeout to ``seconds``.  This has no effect once the drain has begun."""
        if seconds is not None and self._began is None:
            self.timeout = min(self.timeout, seconds)

    def begin(self) -> None:
        if self._began is not None or self._is_closed:
            return
        self._began = self._runtime.seconds()
        self._log_timer = self._runtime.call_later(FIRST_LOG_SECONDS, self._log)
        if self.timeout < math.inf:
            self._timeout_timer = self._runtime.call_later(self.timeout, self._interrupt)
        self._changed.notify()

    def close(self) -> None:
        self._is_closed = True
        for timer in filter(None, (self._log_timer, self._timeout_timer)):
            timer.cancel()
        self._log_timer = None
        self._timeout_timer = None
        self._changed.notify()

    async def wait_for(self, serving: Task[None]) -> None:
        """Wait until the worker's task has finished, or is no longer worth waiting for."""
        if self.timeout == math.inf or (self._job is not None and self._job.awaits_return):
            await serving.wait()
            return
        await self._changed.until(lambda: self._began is not None or self._is_closed)
        if self._began is not None:
            deadline = self._began + self.timeout + GRACE_SECONDS
            if self._job is not None:
                deadline += HANDOVER_SECONDS
            await serving.wait(max(0.0, deadline - self._runtime.seconds()))

    def _log(self) -> None:
        self._log_timer = self._runtime.call_later(LOG_SECONDS, self._log)
        text = "the worker for {name} is stopping, and waits for {what}; {limit}"
        limit = "it has no time limit"
        if self.timeout < math.inf:
            limit = f"its shutdown_timeout is {self.timeout:g} seconds"
        self._runtime.log.warn(text, name=self._title, what=self._awaited(), limit=limit)

    def _interrupt(self) -> None:
        self._timeout_timer = None
        text = (
            "the worker for {name} has reached its shutdown_timeout, and stops waiting for {what}"
        )
        self._runtime.log.warn(text, name=self._title, what=self._awaited())
        self._on_timeout()

    def _awaited(self) -> str:
        if self._job is None:
            return "its work to return"
        runs = self._job.running()
        if not runs:
            return "the cluster"
        named = ", ".join(run.title for run in runs[:NAMED_RUNS_MAX])
        others = len(runs) - NAMED_RUNS_MAX
        return f"{named}, and {others} more" if others > 0 else named
