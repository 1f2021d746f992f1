"""Executes one attempt of a schedule's or timer's job, from its start to its result."""

import math
import os
import signal
from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from enum import Enum, auto
from functools import partial
from typing import Any, NamedTuple

from uring.client.jobs.backoff import check_delay, default_backoff
from uring.client.jobs.crash_isolation import Mark
from uring.client.jobs.hooks import call_async, call_blocking
from uring.client.jobs.job import Job
from uring.client.jobs.results import (
    Postponement,
    Result,
    RolledBack,
    gives_up,
    is_postponement,
    postponement,
)
from uring.client.jobs.retry_options import Snooze
from uring.client.jobs.run import RUN, Phase, Run
from uring.client.jobs.stalls import FIRST_PAUSE_SECONDS
from uring.client.leases.renewal import HeldLease
from uring.client.rate_limits.rate_limit import RateLimited, granted_limits, join_queue
from uring.client.witness.program import MARGIN
from uring.client.workers.error_text import describe_error, describe_traceback
from uring.client.workers.tracing import Attempt, Spans
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.retry_and_crash_rules import (
    DISCONNECTS_EXCUSED,
    INTERRUPTED,
    INTERRUPTION,
    TIMED_OUT,
    isolation_time,
)
from uring.core.recipes.jobs.timers import Record
from uring.core.recipes.problems import ProblemKind
from uring.errors import DiskFull, UringError
from uring.utils.runtime.base import Cancellable
from uring.utils.runtime.thread_pool import InThread

GRACE_SECONDS = 0.5
"""How long a job may keep running past its time limit before it counts as stuck."""
RECORD_SECONDS = 1.0
"""The time allowed for recording a stuck job's failure before its process is killed."""
FULL_CLUSTER_SECONDS_MAX = 30.0
"""The maximum backoff of a run that is postponed for lack of space."""
LACKED_SPACE = f"{INTERRUPTION}the cluster is full"
LOST = Result(0, INTERRUPTED)


class AttemptCounts(NamedTuple):
    """How many attempts a run has had so far, and how many of them failed or crashed."""

    attempts: int
    """The number of attempts that count towards ``max_attempts``, including the current one."""
    failures: int
    crashes: int
    snoozes: int
    disconnects: int


class Stage(Enum):
    """How far an attempt has got.  It goes from CALLING either to STUCK, or to RETURNED and ENDED.

    The stage follows the job's task, and only the event loop changes it.  In contrast, a ``Phase``
    is what a database integration reports from inside that task.
    """

    WAITING = auto()
    """The job has not been called yet, for example because of crash isolation."""
    CALLING = auto()
    """The job's task is running, so the loss of its run must cancel it."""
    RETURNED = auto()
    """There is nothing left to cancel, but a last check can still find that the run is lost."""
    ENDED = auto()
    """The job has returned, and only its result remains to be decided and recorded."""
    STUCK = auto()
    """The attempt has ended without waiting for its job.  It stays STUCK if the job returns."""


class Execution:
    """One attempt of a job: calls the function, enforces its time limit, and reports the Result.

    ``on_result`` receives the Result.  The owner of this object must record that result in the
    cluster, and then call :meth:`finish`.  For timers, ``attempts/release.py`` does so.  This class
    uses callbacks, so an ordinary attempt needs only one task, which calls the job.
    """

    def __init__(
        self,
        job: Job,
        run: Run,
        lease: HeldLease,
        progress: AttemptCounts,
        on_result: Callable[[Result], None],
    ) -> None:
        self.run = run
        self.phase: Phase = "running"
        self.began = math.inf
        self.heard_at = math.inf
        """When the attempt began, or when its database last answered during the preparation."""
        self.is_skipped = False
        """Whether the history shows the attempt as skipped, because the job did not take effect."""
        self.is_duplicate = False
        """Whether the job was not called, because an earlier attempt of the run had committed."""
        self.is_disconnected = False
        """Whether an integration has found that the job's database connection was lost."""
        self.in_thread: InThread | None = None
        """The function that runs a blocking job in a thread, or None to start a new thread."""
        self.spans: Spans | None = None
        """The attempt's tracing spans, or None if the client is not instrumented."""
        self.vacated: Record | None = None
        """The running timer, while another one may take its space; see ``job_space.py``."""
        self.has_successor = False
        self._stage = Stage.WAITING
        self._has_lacked_space = False
        self._job = job
        self._lease = lease
        self._runtime = run._runtime
        self._progress = progress
        self._on_result = on_result
        self._deadline = math.inf
        self._is_overdue = False
        self._is_handed_over = False
        self._has_thread = False
        self._has_succeeded = False
        self._is_failure_logged = False
        self._cancel_call: Callable[[], object] | None = None
        self._timer: Cancellable | None = None
        self._kill_at: float | None = None
        self._exit: BaseException | None = None
        self._granted_limits: set[str] = set()
        run._execution = self
        rules = job.options.rules
        run.is_last_attempt = not rules.allows_retry(progress.failures + 1, progress.attempts)

    # -- 1. starting the job ---------------------------------------------------------------------

    def trace(self, timetable: Timetable, stored: Any = None) -> None:
        """Set up tracing spans for this attempt, if the client is instrumented.

        ``stored`` is the trace context that was saved when the timer was set.
        """
        run = self.run
        if tracers := run._context.tracers:
            attempt = Attempt(
                run.name,
                run.timer,
                run.id,
                run.attempt,
                run.concurrency_key,
                timetable,
                is_give_up_call=run._give_up_call is not None,
            )
            self.spans = Spans(tracers, attempt, stored)

    def start(self, mark: Mark) -> None:
        """Start the job as soon as crash isolation allows it.

        ``mark`` is a callback that stores whether the job is running alone.  It is used only in the
        last attempt, where a crash gives the run up only if no other job could have caused it.
        """
        job = self._job
        job.runs[self.run] = None
        self._lease.add_user()
        if job.options.rules.is_last(self._progress.attempts):
            seconds = isolation_time(self._progress.crashes) / 1000
            self._runtime.drive(job.isolation.enter(self, mark, seconds), self._begin)
        elif job.isolation.enter_immediately(self):
            self._begin()
        else:
            self._runtime.drive(job.isolation.enter(self, None, 0), self._begin)

    def _begin(self, _: None = None, error: BaseException | None = None) -> None:
        if self._job.is_interrupted or error is not None:
            self.run._lose("its process is stopping")
        self.began = self._runtime.seconds()
        self.heard_at = self.began
        self._job.stalls.watch()
        if self._job.options.time_limit:
            self.restart_clock()
            self._watch_deadline()
        self._stage = Stage.CALLING
        self._cancel_call = self._runtime.drive(self._call(), self._on_return)
        if self.run._loss is not None:  # with Twisted, the run can be lost before drive() returns
            self.on_loss()

    async def _call(self) -> BaseException | None:
        """Call the job, and return its exception, or None if it succeeded.

        The exception is returned instead of raised, because a SystemExit that escapes from a task
        would stop the asyncio event loop.
        """
        run = self.run
        function = self._job.function
        try:
            run._raise_loss()  # the run may have been lost since it was claimed, as in a shutdown
            if self._runtime.has_blocking_work:
                await self._call_blocking(function)
            else:
                granted_limits.set(self._granted_limits)
                await call_async(run._prepare(function), run, self._log_failure)
                self._note_success()
        except BaseException as error:
            return error
        return None

    async def _call_blocking(self, function: Callable[[Any], Any]) -> None:
        try:
            await self._runtime.call_work(partial(self._call_in_thread, function), self.run)
        except RuntimeError:
            if not self._has_thread:  # the process has too many threads, which is no job's fault
                self.phase = "preparing"
            raise

    def _call_in_thread(self, function: Callable[[Any], Any], presented: Any) -> None:
        self._has_thread = True
        granted_limits.set(self._granted_limits)
        call_blocking(self.run._prepare(function), self.run, self._log_failure, presented)
        self._note_success()

    def _note_success(self) -> None:
        """Remember whether the job returned while its run was held.

        The run can still be lost before the event loop handles the job's end, as in a shutdown.
        That must not repeat a job that has finished.
        """
        self._has_succeeded = self.run.is_held

    def _log_failure(self, error: BaseException) -> None:
        """Log the job's exception, unless it is a cancellation or a postponement.

        This method is called inside the ``around_jobs`` hooks, so that the log record belongs to
        the trace and scope that the hooks have opened.
        """
        is_failure = not (isinstance(error, self._runtime.Cancelled) or is_postponement(error))
        if is_failure and self.run.is_held and self.phase != "preparing" and describe_error(error):
            self._is_failure_logged = True
            with self._reporting(error):
                self._runtime.log_error(f"{RUN} has failed", error, **self.run._log_fields)

    def _reporting(self, error: BaseException) -> AbstractContextManager[object]:
        """Report ``error`` to the tracing SDKs, and return a context manager for logging it.

        Inside that context, a log message does not create a duplicate error event in the SDKs.
        """
        if self.spans is None:
            return nullcontext()
        self.spans.report(error)
        return self.spans.quiet()

    # -- 2. while it runs: its time limit, and the loss of its run -------------------------------

    @property
    def has_ended(self) -> bool:
        return self._stage is Stage.ENDED or self._stage is Stage.STUCK

    @property
    def has_time_left(self) -> bool:
        return self._deadline == math.inf or self._runtime.seconds() < self._deadline

    @property
    def excuses_disconnect(self) -> bool:
        return self._progress.disconnects < DISCONNECTS_EXCUSED

    def abandon(self) -> None:
        """End a preparation that hangs as if its time limit had passed, to give the run back."""
        self._deadline = self._runtime.seconds()
        self.check()

    def wait_for_space(self) -> bool:
        """Note that the job lacks space, and return whether it may wait.  This is thread-safe."""
        self._has_lacked_space = True
        return self.run.is_held and not self._job.is_stopping

    def restart_clock(self) -> None:
        """Restart the job's time limit from now.  This method is thread-safe."""
        self._deadline = self._runtime.seconds() + (self._job.options.time_limit or math.inf)

    def check(self) -> None:
        """Mark the run as lost if its time limit has passed or its lease has expired."""
        if self.run._loss is None and not self.has_time_left:
            self._is_overdue = True
            self.run._lose("it exceeded its time limit")
        self._lease.check()

    def _watch_deadline(self) -> None:
        self._timer = None
        self.check()
        if self.run._loss is None:  # the deadline has not passed yet, or was extended
            self._set_timer(self._deadline, self._watch_deadline)
            # Give the kill time to the witness, a helper process that can kill this process even
            # while the event loop is blocked.
            if self._job.options.kills:
                self._set_kill_time(self._deadline + GRACE_SECONDS + RECORD_SECONDS)

    def on_loss(self) -> None:
        """Cancel the job after its run is lost, and treat it as stuck unless it stops in time."""
        cancel = self._cancel_call
        if self._stage is not Stage.CALLING or cancel is None:
            return
        self._cancel_call = None
        stuck_at = self._deadline + self._grace
        # If the run was lost for a reason other than its time limit, kill a stuck job before the
        # lease can expire and another process starts the run.
        if self._job.options.kills and not self._is_overdue:
            stuck_at = self._runtime.seconds() + self._lease.ttl * MARGIN / 2
        self._set_timer(stuck_at, self._on_stuck)
        cancel()

    def hand_over(self) -> None:
        """Interrupt the job for a shutdown, and treat it as stuck unless it stops in time."""
        self._is_handed_over = True
        self.run._lose("its process is stopping")
        if self._stage is Stage.CALLING and not self._is_overdue:
            self._set_timer(self._runtime.seconds() + self._grace, self._on_stuck)

    @property
    def _grace(self) -> float:
        return math.inf if self._job.awaits_return else GRACE_SECONDS

    def _set_timer(self, time: float, function: Callable[[], None]) -> None:
        self._cancel_timer()
        if time < math.inf:
            delay = max(0.0, time - self._runtime.seconds())
            self._timer = self._runtime.call_later(delay, function)

    def _cancel_timer(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _set_kill_time(self, time: float | None) -> None:
        self._lease.move_kill_time(self._kill_at, time)
        self._kill_at = time

    # -- 3. its end ------------------------------------------------------------------------------

    def _on_return(self, raised: BaseException | None, error: BaseException | None) -> None:
        """Handle the end of the job's task.

        ``raised`` is the job's exception.  ``error`` is set instead if the task was cancelled
        before it started.
        """
        if self._stage is Stage.STUCK:
            self._job.stuck -= 1
            self._job.isolation.leave(self)
            self._job.on_free()
            return
        self._stage = Stage.RETURNED
        self.check()
        self._deadline = math.inf  # the time limit does not apply to recording the result
        error = error or raised
        if isinstance(error, self._runtime.Cancelled) and self._job.is_stopping:
            self.run._lose("its process is stopping")
        if isinstance(error, SystemExit | KeyboardInterrupt):
            self._exit = error
        self._end(Stage.ENDED)
        self._conclude(error, exits=self._exit is not None)

    def _on_stuck(self) -> None:
        """End the attempt of a job that ignores its cancellation.

        The job still counts as running until its function returns.
        """
        job = self._job
        job.stuck += 1
        job.isolation.keep(self)
        self._end(Stage.STUCK)
        if job.options.kills:
            text = f"{RUN} is stuck, so this process is killed"
            # Keep the tracing SDKs from reporting this message if the time limit was exceeded,
            # because the timeout is reported with the attempt's result.
            with self.spans.quiet() if self.spans and self._is_overdue else nullcontext():
                self._runtime.log.error(text, **self.run._log_fields)
            if not (self._is_overdue or self._is_handed_over):
                kill_process()
                return
            self._set_timer(self._runtime.seconds() + RECORD_SECONDS, self._flush_and_kill)
        self._conclude(None, exits=job.options.kills)

    def _flush_and_kill(self) -> None:
        if self.spans is not None:
            self.spans.flush()
        kill_process()

    def _end(self, stage: Stage) -> None:
        self._stage = stage
        self._cancel_timer()
        if self._kill_at is not None:
            self._set_kill_time(None)
        self.run._changed.notify()

    # -- 4. what the attempt counts as -----------------------------------------------------------

    def _conclude(self, error: BaseException | None, exits: bool) -> None:
        seconds = self._runtime.seconds() - self.began
        try:
            result = self._result(error, exits, seconds)
        except Exception as problem:  # for example, a Snooze subclass that does not set its delay
            result = self._failure(problem, exits, seconds)
        if result is not None:
            self._deliver(result)

    def _deliver(self, result: Result) -> None:
        if self.spans is not None:
            self.spans.end("snoozed" if result.resumes_later else result.outcome)
        if self.is_disconnected and not result.is_blocked:
            result = result._replace(disconnects=self._progress.disconnects + 1)
        elif result.is_blocked and self._progress.disconnects:  # the job was not even called
            result = result._replace(disconnects=self._progress.disconnects)
        self._on_result(result)

    def _result(self, error: BaseException | None, exits: bool, seconds: float) -> Result | None:
        """Decide the attempt's Result, and log any failure.

        Returns None if a rate limit refused the job.  In that case, :meth:`_on_queued` delivers the
        Result later, once the retry time is known.
        """
        run = self.run
        log = self._runtime.log
        if self._has_succeeded:
            self._job.stalls.unblock()
            return self._success(seconds)
        if run._loss is not None and not self._is_overdue:
            log.warn("{loss}; it will be retried", loss=run._loss, **run._log_fields)
            return LOST
        if self.phase == "preparing" and (self._is_overdue or error) and not gives_up(error):
            reason = "its database does not respond" if self._is_overdue else describe_error(error)
            self._job.stalls.block(run, str(reason), self._obstacle(error))
            return Result(seconds, None, retry_in=_ms(FIRST_PAUSE_SECONDS), is_blocked=True)
        self._job.stalls.unblock()
        if self._is_overdue and self.phase == "committing":
            cause = TimeoutError("the commit has exceeded the time limit")
            return self._rolled_back(cause, FIRST_PAUSE_SECONDS, seconds)
        if self._is_overdue and self._has_lacked_space and not self._is_exhausted:
            return self._postpone_for_space(seconds)
        if self._is_overdue:
            text = f"{TIMED_OUT} of {self._job.options.time_limit:g} s"
            timeout = TimeoutError(f"{run.name}: {text}")
            timeout.__cause__ = error  # its traceback shows where the job was waiting
            with self._reporting(timeout):
                log.error(f"{RUN} has exceeded its time limit", **run._log_fields)
            return self._with_retry(Result(seconds, text, exits), error)
        if error is None or describe_error(error) is None:
            return self._success(seconds)
        request = postponement(error)
        if request is None or (isinstance(request, DiskFull) and self._is_exhausted):
            return self._failure(error, exits, seconds)
        return self._postpone(request, seconds)

    @property
    def _is_exhausted(self) -> bool:
        return self._job.options.rules.is_last(self._progress.attempts)

    def _obstacle(self, error: BaseException | None) -> ProblemKind:
        """Return what kept the job from being called."""
        if self._runtime.has_blocking_work and not self._has_thread:
            return "worker"
        return "cluster" if isinstance(error, UringError) else "database"

    def _success(self, seconds: float) -> Result:
        return Result(seconds, None, is_skipped=self.is_skipped, is_duplicate=self.is_duplicate)

    def _failure(self, error: BaseException, exits: bool, seconds: float) -> Result:
        failure = Result(seconds, describe_error(error), exits, traceback=describe_traceback(error))
        if not self._is_failure_logged:
            with self._reporting(error):
                self._runtime.log_error(f"{RUN} has failed", error, **self.run._log_fields)
        return self._with_retry(failure, error)

    def _with_retry(self, failure: Result, error: BaseException | None) -> Result:
        if self.run.is_last_attempt or gives_up(error):
            return failure
        failures = self._progress.failures + 1
        try:
            seconds = check_delay("the result of backoff", self._job.options.backoff(failures))
        except Exception as problem:
            text = f"using the default backoff for {RUN}"
            self._runtime.log_error(text, problem, **self.run._log_fields)
            seconds = default_backoff(failures)
        return failure._replace(retry_in=_ms(seconds))

    def _rolled_back(self, cause: BaseException, delay: float, seconds: float) -> Result:
        run = self.run
        reason = str(describe_error(cause))
        text = f"{RUN} was rolled back, and will be retried: {{reason}}"
        self._runtime.log.warn(text, reason=reason, **run._log_fields)
        self._job.stalls.note_restart(run, run.attempt - self._progress.attempts, delay, reason)
        return Result(seconds, INTERRUPTION + reason, False, _ms(delay), describe_traceback(cause))

    def _postpone_for_space(self, seconds: float) -> Result:
        """Restart the run later, without using a retry.

        The job did not ask for the restart, which repeats its effects.  ``max_attempts`` therefore
        limits such restarts.
        """
        is_counted = self._job.options.rules.max_attempts is not None
        delay = min(default_backoff(self._progress.snoozes + 1), FULL_CLUSTER_SECONDS_MAX)
        self._job.stalls.note_full_cluster(delay)
        error = LACKED_SPACE if is_counted else None
        return Result(seconds, error, retry_in=_ms(delay), is_counted=is_counted)

    def _postpone(self, request: Postponement, seconds: float) -> Result | None:
        if isinstance(request, DiskFull):
            return self._postpone_for_space(seconds)
        if isinstance(request, RolledBack):
            return self._rolled_back(request.__cause__ or request, request.seconds, seconds)
        self._job.stalls.note_snooze(self.run, self._progress.snoozes + 1)
        if isinstance(request, Snooze):
            return Result(seconds, None, retry_in=_ms(request.seconds))
        queued = partial(self._on_queued, request, seconds)
        self._runtime.drive(join_queue(self.run._context, request), queued)
        return None

    def _on_queued(
        self, refusal: RateLimited, seconds: float, delay: float, error: BaseException | None
    ) -> None:
        if error is not None:
            delay = refusal.retry_after
        if refusal.name in self._granted_limits:
            reason = (
                f"it makes several calls under the rate limit {refusal.name!r}, and starts from "
                "the top when one is refused; acquire them together with cost=, or wait for them"
            )
            self._job.stalls.note_restart(self.run, self._progress.snoozes + 1, delay, reason)
        self._deliver(Result(seconds, None, retry_in=_ms(delay)))

    # -- 5. after the owner has recorded the result, or has given up on that ---------------------

    def finish(self) -> None:
        job = self._job
        del job.runs[self.run]
        if self._stage is not Stage.STUCK:
            job.isolation.leave(self)
        self._lease.remove_user()
        if self._stage is Stage.STUCK and job.options.kills:
            self._cancel_timer()
            self._flush_and_kill()
        elif self._exit is not None:
            job.on_exit(self._exit)


def _ms(seconds: float) -> int:
    return math.ceil(seconds * 1000)


def kill_process() -> None:
    os.kill(os.getpid(), getattr(signal, "SIGKILL", signal.SIGTERM))  # Windows has no SIGKILL
    os._exit(128 + 9)  # PID 1 in a container is not killed by its own signal
