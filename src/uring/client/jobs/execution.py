"""Calls the job of a schedule or timer, and enforces its time limit."""

from __future__ import annotations

import inspect
import math
import os
import signal
from collections.abc import Awaitable, Callable
from contextlib import AbstractContextManager, nullcontext
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple, TypeAlias

from uring.client.jobs.backoff import check_delay, default_backoff
from uring.client.jobs.crash_isolation import CrashIsolation, Mark
from uring.client.jobs.error_text import describe_error, describe_traceback
from uring.client.jobs.hooks import call_async, call_blocking
from uring.client.jobs.results import Result, RolledBack, gives_up, postponement
from uring.client.jobs.retry_options import Options, Snooze
from uring.client.jobs.run import RUN, Run
from uring.client.jobs.stalls import FIRST_PAUSE_SECONDS, Stalls
from uring.client.rate_limits.rate_limit import RateLimited, join_queue
from uring.client.witness.program import MARGIN
from uring.recipes.retry_and_crash_rules import INTERRUPTION, TIMED_OUT, isolation_time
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
    snoozes: int


Record: TypeAlias = Callable[[Result | None], Awaitable[None]]


class Job:
    """Wraps the user's job function, and runs its attempts.

    If the function raises SystemExit or KeyboardInterrupt, the outcome is recorded and the
    exception is passed to ``on_exit``.  ``on_free`` is called when a stuck call finally returns,
    and when a pause ends.
    """

    def __init__(
        self,
        context: Context,
        title: str,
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
        self.stalls = Stalls(context, title, on_free)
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
            run._time_limit = self.options.time_limit or math.inf
            run._start_clock()
            self.stalls.watch(run)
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
                call = partial(call_blocking, self._function, run, self._log_failure)
                await self._runtime.call_work(call, run)
            else:
                await call_async(self._function, run, self._log_failure)
        except BaseException as error:
            return error
        return None

    def _log_failure(self, run: Run, error: BaseException) -> None:
        """Log a failure while the hooks are open, so that it belongs to their trace and scope."""
        is_failure = not (isinstance(error, self._runtime.Cancelled) or postponement(error))
        if is_failure and run.is_held and not run._is_preparing and describe_error(error):
            run._is_failure_logged = True
            self._runtime.log_error(f"{RUN} has failed", error, **run._log_fields)

    async def _wait(self, run: Run, call: Task[Any]) -> None:
        """Wait until the job has ended, or is stuck.  Cancel it when the run is lost."""
        assert run._lease is not None
        while not call.is_done and run._loss is None:
            with self._killed_if_stuck(run):  # the deadline moves once the job has been prepared
                await run._changed.wait(self._until(run._deadline))
            if not call.is_done:
                run._check()
        if call.is_done:
            return
        with self._killed_if_stuck(run):
            call.cancel()
            grace = self._until(run._deadline + GRACE_SECONDS)
            if self.options.kills and not run._is_overdue:  # before the lease can end
                grace = run._lease.ttl * MARGIN / 2
            await call.wait(grace)

    def _killed_if_stuck(self, run: Run) -> AbstractContextManager[None]:
        """Have the witness enforce ``on_stuck``, even if the event loop is blocked."""
        if not self.options.kills or run._lease is None or run._deadline == math.inf:
            return nullcontext()
        latest = run._deadline + GRACE_SECONDS + RECORD_SECONDS
        return run._lease.killed_after(latest - self._runtime.seconds())

    def _until(self, time: float) -> float | None:
        return None if time == math.inf else max(0.0, time - self._runtime.seconds())

    def _end(self, run: Run) -> None:
        self.runs.pop(run, None)
        self.stalls.unwatch(run)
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
        result = await self._result(run, error, progress, seconds, kills or exits)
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

    async def _result(
        self, run: Run, error: BaseException | None, progress: Progress, seconds: float, exits: bool
    ) -> Result | None:
        """Decide what the attempt counts as, or return None if the run was lost."""
        runtime = self._runtime
        if run._loss is not None and not run._is_overdue:
            runtime.log.warn("{loss}; it will be retried", loss=run._loss, **run._log_fields)
            return None
        if run._is_preparing and (run._is_overdue or error is not None) and not gives_up(error):
            reason = "its database does not respond" if run._is_overdue else describe_error(error)
            self.stalls.block(run, str(reason))
            return Result(seconds, None, retry_in=_ms(FIRST_PAUSE_SECONDS), is_blocked=True)
        self.stalls.unblock()
        if run._is_overdue and run._is_committing:
            error = RolledBack(FIRST_PAUSE_SECONDS)
            error.__cause__ = TimeoutError("the commit has exceeded the time limit")
        if run._is_overdue and not run._is_committing:
            runtime.log.error(f"{RUN} has exceeded its time limit", **run._log_fields)
            failure = Result(seconds, f"{TIMED_OUT} of {self.options.time_limit:g} s", exits)
        elif (request := postponement(error)) is not None:
            return await self._postpone(run, request, progress, seconds)
        elif error is not None and (text := describe_error(error)):
            failure = Result(seconds, text, exits, traceback=describe_traceback(error))
            if not run._is_failure_logged:
                runtime.log_error(f"{RUN} has failed", error, **run._log_fields)
        else:
            return Result(seconds, None, is_skipped=run._is_skipped)
        if run.is_last_attempt or gives_up(error):
            return failure
        return failure._replace(retry_in=self._backoff_ms(run, progress.failures + 1))

    async def _postpone(
        self, run: Run, request: Snooze | RateLimited, progress: Progress, seconds: float
    ) -> Result:
        if isinstance(request, RolledBack):
            cause = request.__cause__ or request
            reason = str(describe_error(cause))
            text = f"{RUN} was rolled back, and will be retried: {{reason}}"
            self._runtime.log.warn(text, reason=reason, **run._log_fields)
            self.stalls.note_restart(run, run.attempt - progress.attempts, request.seconds, reason)
            traceback = describe_traceback(cause)
            return Result(seconds, INTERRUPTION + reason, False, _ms(request.seconds), traceback)
        self.stalls.note_snooze(run, progress.snoozes + 1)
        if isinstance(request, Snooze):
            return Result(seconds, None, retry_in=_ms(request.seconds))
        delay = await join_queue(self._context, request)
        if request.name in run._granted_limits:
            reason = (
                f"it makes several calls under the rate limit {request.name!r}, and starts from "
                "the top when one is refused; acquire them together with cost=, or wait for them"
            )
            self.stalls.note_restart(run, progress.snoozes + 1, delay, reason)
        return Result(seconds, None, retry_in=_ms(delay))

    def _backoff_ms(self, run: Run, failures: int) -> int:
        try:
            seconds = check_delay("the result of backoff", self.options.backoff(failures))
        except Exception as error:
            self._runtime.log_error(
                f"using the default backoff for {RUN}", error, **run._log_fields
            )
            seconds = default_backoff(failures)
        return _ms(seconds)

    async def _outlast(self, run: Run, call: Task[Any]) -> None:
        await call.wait()
        self.stuck -= 1
        self.isolation.leave(run)
        self._on_free()


def _ms(seconds: float) -> int:
    return math.ceil(seconds * 1000)


def kill_process() -> None:
    os.kill(os.getpid(), getattr(signal, "SIGKILL", signal.SIGTERM))  # Windows has only SIGTERM
    os._exit(128 + 9)  # the first process of a container ignores its own signals
