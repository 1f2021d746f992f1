"""Calls the job of a schedule or timer, and enforces its time limit."""

from __future__ import annotations

import inspect
import math
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from uring.client.jobs.backoff import check_delay, default_backoff
from uring.client.jobs.crash_isolation import CrashIsolation, Mark
from uring.client.jobs.error_text import describe_error, describe_traceback
from uring.client.jobs.hooks import call_async, call_blocking
from uring.client.jobs.retry_options import GiveUp, Options, Snooze
from uring.client.jobs.run import RUN, Run
from uring.client.rate_limits.rate_limit import RateLimited, join_queue
from uring.client.witness.program import MARGIN
from uring.recipes.retry_and_crash_rules import TIMED_OUT, isolation_time
from uring.runtime.base import Task

if TYPE_CHECKING:
    from uring.client.context import Context

GRACE_SECONDS = 0.5
"""How long a job may keep running past its time limit before it counts as stuck."""
RECORD_SECONDS = 1.0
"""The time allowed for recording a stuck job's failure before its process is killed."""
STUCK_MAX = 8
"""How many stuck calls of a job may be left running before they hold up new runs."""


class Progress(NamedTuple):
    """How many attempts a run has had so far, and how many of them failed or crashed."""

    attempts: int
    """The number of attempts that count towards ``max_attempts``, including the current one."""
    failures: int
    crashes: int


class Result(NamedTuple):
    """The outcome of one call to a job, which either returned, raised or timed out."""

    seconds: float
    error: str | None
    exits: bool = False
    """Whether the process exits or is killed after this outcome.  That counts as a crash."""
    retry_in: int | None = None
    """The delay in milliseconds until the next attempt, or None if the job will not be retried."""
    traceback: str | None = None

    @property
    def is_snoozed(self) -> bool:
        return self.error is None and self.retry_in is not None


Record: TypeAlias = Callable[[Result | None], Awaitable[None]]


class Job:
    """Wraps the user's job function, and runs its attempts.

    If the function raises SystemExit or KeyboardInterrupt, the outcome is recorded and the
    exception is passed to ``on_exit``.  ``on_free`` is called when a stuck call finally returns.
    """

    def __init__(
        self,
        context: Context,
        function: Callable[[Run], Any],
        options: Options,
        on_exit: Callable[[BaseException], None],
        on_free: Callable[[], None],
    ) -> None:
        context.runtime.check_work(function)
        if inspect.isgeneratorfunction(function) or inspect.isasyncgenfunction(function):
            raise TypeError(f"{function!r} cannot be a job, because it contains `yield`")
        self.options, self.isolation = options, CrashIsolation.of(context)
        self.runs: dict[Run, None] = {}
        """The runs that are currently in progress."""
        self.stuck = 0
        self.is_stopping = self._is_interrupted = False
        self._context, self._runtime, self._function = context, context.runtime, function
        self._on_exit, self._on_free = on_exit, on_free

    def interrupt(self) -> None:
        """Tell all running attempts to stop, including those claimed but not yet started."""
        self._is_interrupted = True
        for run in list(self.runs):
            run._lose("its process is stopping")

    async def attempt(self, run: Run, progress: Progress, mark: Mark, record: Record) -> None:
        """Call the job, then call ``record`` with the Result, or with None if the run was lost."""
        assert run._lease is not None
        rules = self.options.rules
        run.is_last_attempt = not rules.allows_retry(progress.failures + 1, progress.attempts)
        with run._lease.in_use():
            await self._attempt(run, progress, mark, record)

    async def _attempt(self, run: Run, progress: Progress, mark: Mark, record: Record) -> None:
        self.runs[run] = None
        call: Task[BaseException | None] | None = None
        try:
            if self.options.rules.is_last(progress.attempts):
                await self.isolation.enter(run, mark, isolation_time(progress.crashes) / 1000)
            else:
                await self.isolation.enter(run, None, 0)
            if self._is_interrupted:
                run._lose("its process is stopping")
            began = self._runtime.seconds()
            run._deadline = began + (self.options.time_limit or math.inf)
            call = self._runtime.start(self._call(run), run._returned)
            await self._wait(run, call)
            self._end(run)
            await self._conclude(run, call, progress, self._runtime.seconds() - began, record)
        except GeneratorExit:  # in a forked child, for example, which must not act for its parent
            raise
        except BaseException:
            try:
                if call is not None and not run._has_ended:
                    run._lose("its process is stopping")
                    with self._runtime.shielded():
                        await self._wait(run, call)
            finally:
                self._end(run)
                self._leave(run, call)
            raise
        self._leave(run, call)

    def _leave(self, run: Run, call: Task[Any] | None) -> None:
        """A job that is stuck counts as running until it returns."""
        if call is None or call.is_done:
            self.isolation.leave(run)

    async def _call(self, run: Run) -> BaseException | None:
        """Return the error of the job, so that asyncio does not end its loop for SystemExit."""
        try:
            run._raise_loss()  # the process may have been stopped since its claim
            if self._runtime.has_blocking_work:
                await self._runtime.call_work(partial(call_blocking, self._function, run), run)
            else:
                await call_async(self._function, run)
        except BaseException as error:
            return error
        return None

    async def _wait(self, run: Run, call: Task[Any]) -> None:
        """Wait until the job has ended, or is stuck.  Cancel it when the run is lost."""
        lease, limit, kills = run._lease, self.options.time_limit, self.options.kills
        assert lease is not None
        # The witness can also end a process whose event loop is blocked.
        latest = (limit or 0) + GRACE_SECONDS + RECORD_SECONDS
        with lease.killed_after(latest) if kills and limit else nullcontext():
            while not call.is_done and run._loss is None:
                await run._changed.wait(self._until(run._deadline))
                if not call.is_done:
                    run._check()
            if call.is_done:
                return
            call.cancel()
            grace = self._until(run._deadline + GRACE_SECONDS)
            if kills and not run._is_overdue:  # before the lease can end
                grace = lease.ttl * MARGIN / 2
            await call.wait(grace)

    def _until(self, time: float) -> float | None:
        return None if time == math.inf else max(0.0, time - self._runtime.seconds())

    def _end(self, run: Run) -> None:
        self.runs.pop(run, None)
        run._end()

    async def _conclude(
        self,
        run: Run,
        call: Task[BaseException | None],
        progress: Progress,
        seconds: float,
        record: Record,
    ) -> None:
        runtime = self._runtime
        error = (call.error or call.result()) if call.is_done else None
        if isinstance(error, runtime.Cancelled) and self.is_stopping:
            run._lose("its process is stopping")
        exits = isinstance(error, SystemExit | KeyboardInterrupt)
        kills = self.options.kills and not call.is_done
        result = None
        if run._is_overdue:
            runtime.log.error(f"{RUN} has exceeded its time limit", **run._log_fields)
            result = Result(seconds, f"{TIMED_OUT} of {self.options.time_limit:g} s", kills)
        elif run._loss is not None:
            runtime.log.warn("{loss}; it will be retried", loss=run._loss, **run._log_fields)
        elif isinstance(error, Snooze | RateLimited):
            result = Result(seconds, None, retry_in=await self._snooze_ms(error))
        elif error is not None and (text := describe_error(error)):
            result = Result(seconds, text, exits, traceback=describe_traceback(error))
            runtime.log_error(f"{RUN} has failed", error, **run._log_fields)
        else:
            result = Result(seconds, None)
        if result and result.error and not (run.is_last_attempt or isinstance(error, GiveUp)):
            result = result._replace(retry_in=self._backoff_ms(run, progress.failures + 1))
        if not call.is_done:
            self.stuck += 1
            self.isolation.keep(run)
            runtime.spawn(self._outlast(run, call))
        if kills:
            runtime.log.error(f"{RUN} is stuck, so this process is killed", **run._log_fields)
            if result is not None:
                await runtime.start(record(result)).wait(RECORD_SECONDS)
            kill_process()
            return
        await record(result)
        if error is not None and exits:
            self._on_exit(error)

    async def _snooze_ms(self, error: Snooze | RateLimited) -> int:
        if isinstance(error, Snooze):
            return math.ceil(error.seconds * 1000)
        return math.ceil(await join_queue(self._context, error) * 1000)

    def _backoff_ms(self, run: Run, failures: int) -> int:
        try:
            seconds = check_delay("the result of backoff", self.options.backoff(failures))
        except Exception as error:
            self._runtime.log_error(
                f"using the default backoff for {RUN}", error, **run._log_fields
            )
            seconds = default_backoff(failures)
        return math.ceil(seconds * 1000)

    async def _outlast(self, run: Run, call: Task[Any]) -> None:
        await call.wait()
        self.stuck -= 1
        self.isolation.leave(run)
        self._on_free()


def kill_process() -> None:
    os.kill(os.getpid(), getattr(signal, "SIGKILL", signal.SIGTERM))  # Windows has only SIGTERM
    os._exit(128 + 9)  # the first process of a container ignores its own signals
