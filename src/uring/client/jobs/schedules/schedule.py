"""A recurring job, each run of which is executed by one of the participating processes."""

from collections.abc import Awaitable, Callable
from datetime import datetime, timedelta
from functools import partial
from typing import Any, get_args
from zoneinfo import ZoneInfo

from attrs import evolve

from uring.client.calls.keys import KeyCalls
from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, InvalidValue
from uring.client.jobs.job import Job
from uring.client.jobs.lifecycle import Service, Waiter
from uring.client.jobs.past_run import PastRun
from uring.client.jobs.retry_options import Options
from uring.client.jobs.run import Run
from uring.client.jobs.schedules.runner import Runner
from uring.client.jobs.schedules.session import ScheduleWorker
from uring.client.jobs.store import ClientStore
from uring.client.jobs.time_travel import now_ms
from uring.client.locks.queue import check_name
from uring.core.recipes.argument_checks import (
    check_length,
    check_number,
    check_text,
    check_timeout,
    check_ttl,
)
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.job_actions import update_schedule
from uring.core.recipes.jobs.retry_and_crash_rules import outcome_of
from uring.core.recipes.jobs.schedules.history import (
    all_keys,
    history_key,
    history_keys,
    past_attempts,
)
from uring.core.recipes.jobs.schedules.keys import CRASHES, RUN, STATE
from uring.core.recipes.jobs.schedules.state import Crashes, Missed, State, run_id, unknown_schedule
from uring.core.recipes.jobs.time_arguments import check_time, make_timetable
from uring.core.recipes.transactions import compare, delete_op, get_op
from uring.errors import Conflict, NotFound


class Schedule(Service):
    """A recurring job, returned by :meth:`uring.client.Client.schedule`.

    Any number of processes can call :meth:`run`, and each due run is executed by one of them.

    If the usual process has not started a run one second after it is due, another one takes over.
    If the processes have different expressions, only those with the most recently deployed one run
    the job.  If they all stop, the old expression applies again.
    """

    def __init__(
        self,
        context: Context,
        name: str,
        cron: str | None,
        every: float | timedelta | None,
        zone: str | ZoneInfo,
        missed: Missed,
        ttl: float | timedelta,
        options: Options,
    ) -> None:
        super().__init__(context)
        added = len(history_key("", 0))  # no key of a schedule adds more to the name than this
        check_length("the name of a schedule", check_text("the name", name), added)
        self.name = check_name(name)
        self._timetable: Timetable | None = None
        if cron is not None or every is not None:
            self._timetable = make_timetable(cron, every, zone, now_ms(self._context))
        if missed not in get_args(Missed):
            raise InvalidValue(f'missed must be "all", "last" or "none", not {missed!r}')
        self._missed = missed
        self._ttl = check_ttl(ttl)
        self._options = options
        self._runner: Runner | None = None

    # -- running ---------------------------------------------------------------------------------

    async def run(
        self,
        job: Callable[[Run], Awaitable[Any]],
        *,
        shutdown_timeout: float | timedelta | None = None,
    ) -> None:
        """Call ``job(run)`` for each run of the schedule that this process claims.

        Runs until SIGTERM or :meth:`stop`, and then waits for a running job to finish.  If this
        call is cancelled or you press Ctrl-C, the job is interrupted instead, and another process
        retries it.

        While no node is reachable, the client keeps trying to reconnect.  Raises ValueError if the
        schedule has neither ``cron`` nor ``every``.

        A process with over 200 schedules reserves each run up to 4 seconds early, so that jobs
        start on time.  If its machine fails in between, another process starts the run ``ttl``
        seconds later, as attempt 2.

        :param shutdown_timeout: Replaces the schedule's own ``shutdown_timeout``.
        """
        await self._run(partial(self._begin, job, shutdown_timeout))

    def start(
        self,
        job: Callable[[Run], Awaitable[Any]],
        *,
        shutdown_timeout: float | timedelta | None = None,
    ) -> None:
        """Like :meth:`run`, but return immediately and run the schedule in the background.

        The schedule runs until you call :meth:`stop` or close the client.
        """
        self._begin(job, shutdown_timeout, None)

    def local_run(
        self, due: datetime | None = None, token: int = 1, *, is_last_attempt: bool = True
    ) -> Run:
        """Return a :class:`Run` that a unit test can pass to the job without a cluster.

        The arguments become the run's attributes, and ``due`` defaults to now.  The run's
        ``is_held`` is always True.
        """
        time = now_ms(self._context) if due is None else check_time("due", due)
        due = (self._timetable or Timetable(None, None, "UTC")).as_datetime(time)
        name = self.name
        token = check_number("token", token, 1)
        run = Run(self._context, None, RUN + name, name, run_id(name, time), due, 1, token)
        run.is_last_attempt = is_last_attempt
        return run

    def _begin(
        self,
        function: Callable[[Run], Any],
        shutdown_timeout: float | timedelta | None,
        waiter: Waiter | None,
    ) -> None:
        timetable = self._timetable
        if timetable is None:
            raise InvalidValue(
                'to run, a schedule needs either cron, as in cron="0 3 * * *", or every=SECONDS'
            )

        def serve(job: Job) -> Awaitable[None]:
            self._runner = Runner(self._context, self.name, timetable, self._missed, self._ttl, job)
            return self._runner.serve()

        options = self._options
        if shutdown_timeout is not None:
            seconds = check_timeout("shutdown_timeout", shutdown_timeout)
            options = evolve(options, shutdown_timeout=seconds)
        ScheduleWorker.shared(self._context, self._ttl, options.silent_for).check_room(self.name)
        self._start(function, options, serve, waiter)

    @property
    def _title(self) -> str:
        return f"the schedule {self.name!r}"

    async def _is_stored(self, calls: KeyCalls) -> bool:
        return await calls.get(STATE + self.name) is not None

    async def _is_idle(self, calls: KeyCalls) -> bool:
        reads = [get_op(prefix + self.name) for prefix in (STATE, CRASHES, RUN)]
        stored, noted, claim = (await calls.txn(then=reads, repeatable=True)).results
        state = State.of(stored)
        now = now_ms(self._context)
        if state is None:
            return False
        if claim is not None:
            return state.is_early and state.current is not None and state.current.started > now
        not_before = Crashes.of(state, None if noted is None else noted.value).not_before
        return state.pending is None or max(state.pending, not_before) > now

    def _wake(self) -> None:
        if self._runner is not None:
            self._runner._wake()

    # -- from any process ------------------------------------------------------------------------

    async def history(self) -> list[PastRun]:
        """Return the last 20 finished attempts as :class:`PastRun` objects, newest first.

        Raises NotFound if the schedule does not exist.
        """
        return await self._once_stored(partial(_read_history, self._context.calls, self.name))

    async def pause(self) -> None:
        """Pause the schedule in all processes until :meth:`resume` is called.

        Raises NotFound if the schedule does not exist.
        """
        await self._update(State.pause)

    async def resume(self) -> None:
        """Resume a paused schedule, skipping the runs that were due during the pause.

        Raises NotFound if the schedule does not exist.
        """
        await self._update(partial(State.resume, now=now_ms(self._context)))

    async def trigger(self) -> None:
        """Request an extra run now, even if the schedule is paused.

        Raises NotFound if the schedule does not exist.
        """
        await self._update(partial(State.trigger, now=now_ms(self._context)))

    async def remove(self) -> None:
        """Delete the schedule's state and history.

        Any process that still runs the schedule will recreate it.  Raises NotFound if the schedule
        does not exist, or Conflict if a run is in progress.
        """
        deletes = [delete_op(key) for key in all_keys(self.name)]
        done = await self._context.calls.txn([compare(RUN + self.name, "created", 0)], deletes)
        if not done.succeeded:
            raise Conflict(f"the schedule {self.name!r} is running now; stop its processes first")
        if done.results[0] is None:
            raise unknown_schedule(self.name)

    async def _update(self, change: Callable[[State], State]) -> None:
        store = ClientStore(self._context.calls, self._runtime)
        await self._once_stored(partial(update_schedule, store, self.name, change))

    async def _once_stored[T](self, call: Callable[[], Awaitable[T]]) -> T:
        """Await ``call()``, and retry on NotFound if this client has just started the schedule.

        A schedule is stored in the background, so it may not exist yet right after ``start()``.
        """
        deadline = self._runtime.seconds() + self._context.timeout
        while True:
            try:
                return await call()
            except NotFound:
                if not self._is_started_here() or self._runtime.seconds() >= deadline:
                    raise
            await self._runtime.sleep(RETRY_SECONDS / 5)

    def _is_started_here(self) -> bool:
        return any(
            isinstance(each, Schedule) and each.name == self.name and not each.is_stopping
            for each in self._context.state.workers
        )


async def _read_history(calls: KeyCalls, name: str) -> list[PastRun]:
    reads = [get_op(key) for key in (STATE + name, *history_keys(name))]
    stored, *items = (await calls.txn(then=reads, repeatable=True)).results
    if stored is None:
        raise unknown_schedule(name)
    state = State.decode(stored.value)
    attempts = past_attempts(state, [None if item is None else item.value for item in items])
    local = state.timetable.for_display
    return [
        PastRun(
            local(each.due),
            each.attempt,
            each.process,
            local(each.started),
            None if each.ended is None else (each.ended - each.started) / 1000,
            each.error,
            each.traceback,
            outcome_of(each.error, each.is_skipped),
        )
        for each in attempts
    ]
