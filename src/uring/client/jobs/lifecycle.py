"""Starts and stops the worker that runs a schedule or a set of timers in this process."""

from collections.abc import Awaitable, Callable, Hashable, Iterable
from typing import Any

from uring.client.calls.keys import KeyCalls
from uring.client.context import Context
from uring.client.jobs import time_travel
from uring.client.jobs.drain import Drain
from uring.client.jobs.job import STUCK_MAX, Job
from uring.client.jobs.retry_options import Options
from uring.client.jobs.run import Run
from uring.client.workers.error_text import describe_error
from uring.utils.runtime.base import Task

LOOK_SECONDS = 30.0
"""The maximum time that a worker sleeps before it checks whether the clock was adjusted."""
HURRY_SECONDS = 2.0
"""How long a cancelled worker waits for its runs to be handed over to other processes."""


class Service:
    """The base class of Schedule and Timers, which manages starting and stopping."""

    name: str
    """The name of the schedule or timer set."""

    def __init__(self, context: Context) -> None:
        self._context = context
        self._runtime = context.runtime
        self._job: Job | None = None
        self._serving: Task[None] | None = None
        self._waiter: Waiter | None = None
        self._is_stopping = False
        self._awaits_return = False
        """Set for a job that is certain to return when it is interrupted; see :class:`Job`."""
        self._failures: dict[str, str] = {}
        self._drain: Drain | None = None
        self._loop: Hashable = None
        self._in_loop: Callable[[Callable[[], object]], object] = self._runtime.call_soon
        self._companion: Service | None = None
        """Another service that starts and stops with this one."""

    @property
    def is_stopping(self) -> bool:
        """Whether this worker has been asked to stop, by :meth:`stop` or SIGTERM.

        Shutdown waits for running jobs, so a long-running job can check this property and finish
        early.
        """
        return self._is_stopping

    def stop(self) -> None:
        """Stop this worker gracefully: running jobs can finish, but no new ones start."""
        self._is_stopping = True
        if self._job is not None:
            self._job.is_stopping = True
        if self._drain is not None and self._is_running:
            if self._runtime.current_loop() == self._loop:
                self._drain.begin()
            else:
                self._in_loop(self._drain.begin)
        if self._companion is not None:
            self._companion.stop()
        self._wake()

    def _on_shutdown_timeout(self) -> None:
        if self._job is not None:
            self._job.hand_over()

    def _limit_shutdown(self, seconds: float | None) -> None:
        if self._drain is not None:
            self._drain.limit(seconds)
        if self._companion is not None:
            self._companion._limit_shutdown(seconds)

    @property
    def _title(self) -> str:
        """A description of the schedule or timer set, for use in log and error messages."""
        raise NotImplementedError

    @property
    def _is_running(self) -> bool:
        return self._serving is not None and not self._serving.is_done

    @property
    def _is_blocked(self) -> bool:
        return self._job is not None and self._job.stuck >= STUCK_MAX

    async def _is_stored(self, calls: KeyCalls) -> bool:
        """Return whether the cluster has stored this service's next due time.

        A test waits for that before it moves the clock; see ``time_travel.py``.
        """
        return True

    async def _is_idle(self, calls: KeyCalls) -> bool:
        """Return whether none of this service's jobs is running or due, in any process."""
        raise NotImplementedError

    def _wake(self) -> None:
        """Make the worker check again for due jobs and for a stop request."""
        raise NotImplementedError

    def _start(
        self,
        function: Callable[[Run], Any],
        options: Options,
        serve: Callable[[Job], Awaitable[None]],
        waiter: Waiter | None,
    ) -> None:
        """Start ``serve`` in a new task.  ``waiter`` is None if it runs in the background."""
        job = Job(self._context, self._title, function, options, self._exit, self._wake)
        if self._serving is not None:
            if self._is_running and not self._is_stopping:
                raise RuntimeError(f"{self.name!r} is already running; call stop() first")
            self._serving = None
            self._waiter = None
            self._companion = None
            self._is_stopping = False
        self._job = job
        job.is_stopping = self._is_stopping
        job.awaits_return = self._awaits_return
        self._register(waiter, options.shutdown_timeout)
        time_travel.workers[self] = self._runtime.threadsafe()

        def ended() -> None:
            job.stalls.close()
            self._ended()

        self._serving = self._runtime.start(serve(job), ended)
        self._ended()  # with Twisted, the task can finish before start() returns

    def _register(self, waiter: Waiter | None, shutdown_timeout: float | None = None) -> None:
        """Register this worker for the client's ``close``, ``health`` and ``run_schedules``."""
        self._loop = self._runtime.current_loop()
        self._in_loop = self._runtime.threadsafe()
        self._drain = Drain(self._runtime, self._title, self._job, self._on_shutdown_timeout)
        self._drain.limit(shutdown_timeout)
        state = self._context.state
        state.workers[self] = None
        state.failures.pop(self._title, None)
        self._failures = state.failures
        if waiter := waiter or state.shared(Waiter).get(None):
            waiter.add(self)

    async def _run(self, start: Callable[[Waiter], None]) -> None:
        waiter = Waiter(self._context)
        with self._runtime.stopped_by_sigterm(waiter.stop):
            start(waiter)
            await waiter.wait()

    def _ended(self) -> None:
        serving = self._serving
        if serving is None or not serving.is_done:
            return
        time_travel.workers.pop(self, None)
        if self._drain is not None:
            self._drain.close()
        if (error := describe_error(serving.error)) and not (
            serving.is_cancelled or self._is_stopping
        ):
            self._failures[self._title] = error
        if self._waiter is not None:
            self._waiter.remove(self, serving.error)
        elif serving.error is not None and not serving.is_cancelled:
            self._runtime.log_error(
                "the worker for {name} has stopped", serving.error, name=self._title
            )

    def _exit(self, error: BaseException) -> None:
        """Pass a job's SystemExit or KeyboardInterrupt on, so that the program exits.

        A background worker has no caller to raise the exception in, so it raises it in a new task.
        If the event loop survives that, the worker keeps running.
        """

        async def end_loop() -> None:
            raise error  # stops an asyncio event loop, but not the other runtimes

        if self._waiter is not None:
            self._waiter.exit(error)
        else:
            self._runtime.start(end_loop())

    async def _until_stopped(self) -> None:
        if self._serving is not None and self._drain is not None:
            if self._is_stopping and self._is_running:
                self._drain.begin()  # stop() may have been called before the start
            await self._drain.wait_for(self._serving)


class Waiter:
    """Waits for several schedules or timer sets to finish, and stops them together."""

    def __init__(self, context: Context, shutdown_timeout: float | None = None) -> None:
        self._context = context
        self._shutdown_timeout = shutdown_timeout
        self._runtime = context.runtime
        self._services: dict[Service, None] = {}
        self._error: BaseException | None = None
        self.is_stopping = False

    def add(self, service: Service) -> None:
        self._services[service] = None
        service._waiter = service._waiter or self
        service._limit_shutdown(self._shutdown_timeout)
        if service._companion is not None:
            self.add(service._companion)
        if service._serving is not None:
            service._ended()
        if self.is_stopping:
            service.stop()

    def remove(self, service: Service, error: BaseException | None) -> None:
        """Forget a finished service, so that it is not kept in memory while the others run on."""
        self._services.pop(service, None)
        if error is not None:
            self.exit(error)

    def stop(self) -> None:
        self.is_stopping = True
        for each in list(self._services):
            each.stop()

    def exit(self, error: BaseException) -> None:
        """Stop all services, and make :meth:`wait` raise ``error`` once their jobs finish."""
        self._error = self._error or error
        self.stop()

    async def wait(self) -> None:
        """Wait for all services, including any added later.  If one fails, stop the others.

        If this call is cancelled, it interrupts the running jobs.  The cancellation is re-raised
        once every job has finished or is stuck.
        """
        try:
            while self._services:
                each = next(iter(self._services))
                await each._until_stopped()
                self._services.pop(each, None)
                each._ended()  # with Twisted, this task resumes before the service's own callback
        except self._runtime.Cancelled:
            self.stop()
            await self._runtime.start(self._hurry(list(self._services))).finish()
            raise
        if self._error is not None:
            raise self._error

    async def wait_for_all(self) -> None:
        """Like :meth:`wait`, for every service that the client has started, or starts later."""
        waiters = self._context.state.shared(Waiter)
        for each in list(self._context.state.workers):
            if isinstance(each, Service):
                self.add(each)
        waiters[None] = self
        try:
            await self.wait()
        finally:
            if waiters.get(None) is self:
                del waiters[None]

    async def _hurry(self, services: Iterable[Service]) -> None:
        """Interrupt the running jobs, and wait for them to end.

        Then wait at most ``HURRY_SECONDS`` for the workers to hand their runs over, because the
        cluster may be unreachable.
        """
        jobs = [each._job for each in services if each._job is not None]
        for job in jobs:
            job.interrupt()
        for run in [run for job in jobs for run in job.runs]:
            while run._execution is not None and not run._execution.has_ended:
                await run._changed.wait()
        deadline = self._runtime.seconds() + HURRY_SECONDS
        for each in services:
            if each._serving is not None:
                await each._serving.wait(deadline - self._runtime.seconds())


async def run_all(context: Context) -> None:
    """Wait for all of a client's schedules and timer sets, and stop them on SIGTERM."""
    waiter = Waiter(context)
    with context.runtime.stopped_by_sigterm(waiter.stop):
        await waiter.wait_for_all()
