"""A job that runs at each due time, in one of the processes that offer to run it."""

from __future__ import annotations

import os
from collections.abc import Awaitable, Callable
from contextlib import nullcontext
from datetime import datetime, timedelta
from typing import TYPE_CHECKING, Any, get_args
from zoneinfo import ZoneInfo

from attrs import define, evolve, field

from uring.client.arguments import check_length, check_number, check_text, check_ttl
from uring.client.context import process_name
from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.fencing import FencedKey
from uring.client.key_calls import KeyCalls
from uring.client.leases import HeldLease
from uring.client.locks.queue import check_name
from uring.client.results import Item
from uring.client.schedules import control
from uring.client.schedules.control import PastRun
from uring.client.schedules.scheduler import Scheduler
from uring.client.schedules.timetable import make_timetable
from uring.client.schedules.turns import Order, digest
from uring.client.schedules.writes import Outcome
from uring.client.transactions import compare, delete_op, put_op
from uring.errors import UringError
from uring.recipes.schedules.keys import RUN, STATE, history_key
from uring.recipes.schedules.state import Attempt, Missed, Offer, State, encode
from uring.runtime.base import Condition, Runtime, Task

if TYPE_CHECKING:
    from uring.client.context import Context

LOOK_SECONDS = 30.0
"""The longest wait without a look at the clock, which may have been set."""
FEW_SCHEDULES, EARLY_MS = 20, 4000
"""A client with more schedules claims each run so long before it is due, and then needs no node to
start it: many runs are due at the full minute."""
HURRY_SECONDS = 2.0
"""The time for handing a run over after a cancellation."""
ERROR_LENGTH = 500
INTERRUPTED = "interrupted: its process has ended, or has lost the run"


@define(eq=False)
class Run(FencedKey):
    """One attempt to run a job, with ``token``, ``put``, ``txn`` and ``wait_lost`` of a lock."""

    _calls: KeyCalls
    _runtime: Runtime
    _lease: HeldLease
    name: str
    """The name of the schedule."""
    due: datetime
    """The time for which the job runs; all attempts of a run have the same one."""
    attempt: int
    """1 at first, and greater after each failure or interruption."""
    token: int
    """The fencing token, greater than those of all previous attempts and runs."""
    _has_ended: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._changed = Condition(self._runtime)

    @property
    def key(self) -> str:
        """The key that exists during this attempt."""
        return RUN + self.name

    @property
    def title(self) -> str:
        """The name of the run in messages."""
        return f"the run of {self.name!r} for {self.due}"

    @property
    def is_held(self) -> bool:
        """Whether this is certainly the only run: False before another one can start.

        It can be read from any thread.
        """
        return not self._has_ended and self._loss is None and self._lease.seconds_left > 0

    def _check(self) -> None:
        self._lease.check()

    def _end(self) -> None:
        self._has_ended = True
        self._changed.notify()


class Schedule:
    """The schedule ``name``, made by :meth:`uring.client.Client.schedule`."""

    name: str

    def __init__(
        self,
        context: Context,
        name: str,
        cron: str | None,
        every: float | timedelta | None,
        zone: str | ZoneInfo,
        missed: Missed,
        retries: int,
        ttl: float,
    ) -> None:
        self._context, self._runtime = context, context.runtime
        added = len(history_key("", 0))  # as long as the key of the state
        check_length("the name of a schedule", check_text("the name", name), added)
        self.name = check_name(name)
        self._timetable = make_timetable(cron, every, zone, self._now())
        if missed not in get_args(Missed):
            raise InvalidValue(f'missed must be "all", "last" or "none", not {missed!r}')
        self._missed, self._retries = missed, check_number("retries", retries)
        self._ttl = check_ttl(ttl)
        self._changed = Condition(self._runtime)
        self._scheduler: Scheduler
        self._offer: Offer
        self._order: Order | None = None
        self._serving: Task[None] | None = None
        self._run: Run | None = None
        self._is_awake = self._is_stopping = self._is_cancelled = False

    @property
    def is_stopping(self) -> bool:
        """Whether this process waits for its job in order to stop; a long job may hurry then."""
        return self._is_stopping

    # -- running ---------------------------------------------------------------------------------

    async def run(self, job: Callable[[Run], Awaitable[Any]]) -> None:
        """Call ``job(run)`` for each run that this process gets, until SIGTERM or :meth:`stop`.

        Both wait for a job that is running.  A cancellation or Ctrl-C tells it to stop, and
        another process repeats the run.  While no node can be reached, this keeps trying.
        """
        with self._runtime.stopped_by_sigterm(self.stop):
            self._start(job)
            await until_stopped(self._runtime, [self])

    def start(self, job: Callable[[Run], Awaitable[Any]]) -> None:
        """Do as :meth:`run` does, in the background, until :meth:`stop` or ``client.close()``."""

        def ended() -> None:
            serving = self._serving
            if serving is not None and serving.error is not None and not serving.is_cancelled:
                self._runtime.log_error("the schedule {name} ends", serving.error, name=self.name)

        self._start(job, ended)

    def stop(self) -> None:
        """Start no more runs in this process."""
        self._is_stopping = True
        if self._serving is not None:
            self._scheduler.withdraw(self)
        self._wake()

    def _start(self, job: Callable[[Run], Any], on_end: Callable[[], None] | None = None) -> None:
        self._runtime.check_work(job)
        if self._serving is not None:
            raise RuntimeError("this object was started before; call client.schedule() again")
        state = self._context.state
        schedulers = state.shared(Scheduler)  # by the TTL of their lease
        if self._ttl not in schedulers:
            schedulers[self._ttl] = Scheduler(self._context, self._ttl)
        self._scheduler, state.workers[self] = schedulers[self._ttl], None
        self._offer = Offer(digest(repr(self._timetable)), self._now())
        self._scheduler.add(self)
        self._serving = self._runtime.start(self._serve(job), on_end)

    async def _until_stopped(self) -> None:
        if self._serving is not None:
            await self._serving.wait()

    def _interrupt(self) -> None:
        self._is_cancelled = True
        self.stop()
        self._check_run()

    # -- from any process ------------------------------------------------------------------------

    async def history(self) -> list[PastRun]:
        """Return the last 20 attempts that have ended, the newest first.  Raises NotFound."""
        return await control.history(self._context.calls, self.name)

    async def pause(self) -> None:
        """Let no process start a run until :meth:`resume`.  Raises NotFound."""
        await control.pause(self._context.calls, self.name)

    async def resume(self) -> None:
        """End a pause, whose due times are skipped.  Raises NotFound."""
        await control.resume(self._context.calls, self.name, self._now())

    async def trigger(self) -> None:
        """Let one of the processes start an additional run, also in a pause.  Raises NotFound."""
        await control.trigger(self._context.calls, self.name, self._now())

    # -- waiting for a due time ------------------------------------------------------------------

    def _now(self) -> int:
        return int(self._runtime.wall_time() * 1000)

    def _wake(self) -> None:
        self._is_awake = True
        self._changed.notify()

    async def _serve(self, job: Callable[[Run], Any]) -> None:
        scheduler = self._scheduler
        try:
            while not self._is_stopping:
                if scheduler.error is not None:
                    raise scheduler.error
                self._is_awake = False
                try:
                    wait = await self._step(job)
                except InvalidValue as error:  # a foreign value, or a zone that is unknown here
                    self._runtime.log.warn(
                        "{name} cannot run: {error}", name=self.name, error=error
                    )
                    wait = LOOK_SECONDS
                except UringError as error:
                    if not is_transient(error):
                        raise
                    wait = RETRY_SECONDS
                await self._changed.until(lambda: self._is_awake, min(wait, LOOK_SECONDS))
        except GeneratorExit:  # after which nothing can be awaited
            raise
        except BaseException:
            await scheduler.remove(self)
            raise
        await scheduler.remove(self)

    async def _step(self, job: Callable[[Run], Any]) -> float:
        """Do what the keys ask of this process; return the seconds until it may have to do more.

        After a write, the watch tells of this change, or of a faster one.
        """
        scheduler, now = self._scheduler, self._now()
        order = self._order = scheduler.order(self.name)
        if order is None:
            return LOOK_SECONDS
        item = scheduler.keys.get(STATE + self.name)
        state = None if item is None else State.decode(item.value)
        wait, own = LOOK_SECONDS, self._timetable
        if order.newest == self._offer.digest and (state is None or state.timetable != own):
            wait = scheduler.wait_for_turn(order.rank, now - self._offer.since)
            if not wait:
                state = state.with_timetable(own, now) if state else State(own, own.after(now))
                await self._store(item, state)
                return LOOK_SECONDS
        if state is None or RUN + self.name in scheduler.keys:
            return wait
        return min(wait, await self._run_if_due(job, item, state, order))

    async def _run_if_due(
        self, job: Callable[[Run], Any], item: Item | None, state: State, order: Order
    ) -> float:
        scheduler, now, current = self._scheduler, self._now(), state.current
        rank = (order.rank - state.failures) % order.processes  # a retry goes to the next one
        if state.is_early and current is not None and current.started > now:
            await self._store(item, state.take_back())  # its process has ended in the meantime
            return LOOK_SECONDS
        if (start := state.pending) is None:
            return LOOK_SECONDS
        if not rank and scheduler.count > FEW_SCHEDULES and current is None and not state.former:
            # A frequent schedule would otherwise be claimed all the time.
            start -= min(EARLY_MS, (state.next - state.begun) // 2)
        if wait := scheduler.wait_for_turn(rank, now - start):
            return wait
        begun = state.begin(now, process_name(), self._missed, order.since)
        if begun.current is None:
            await self._store(item, begun)
        else:
            await self._attempt(job, item, state, begun)
        return LOOK_SECONDS

    async def _store(self, read: Item | None, state: State) -> None:
        """Replace the state, unless another process was faster."""
        put = put_op(STATE + self.name, encode(state))
        await self._scheduler.writer.write(self.name, [self._unchanged(read)], [put])

    def _unchanged(self, read: Item | None) -> dict[str, Any]:
        return compare(STATE + self.name, "revision", 0 if read is None else read.revision)

    # -- one attempt -----------------------------------------------------------------------------

    async def _attempt(
        self, job: Callable[[Run], Any], item: Item | None, before: State, state: State
    ) -> None:
        scheduler, lease, attempt = self._scheduler, self._scheduler.lease, state.current
        assert lease is not None and attempt is not None
        due = state.timetable.as_datetime(attempt.due)
        token = await self._claim(lease, item, before, state)
        if not token:
            return
        run = Run(scheduler.calls, self._runtime, lease, self.name, due, attempt.attempt, token)
        with self._runtime.expecting_work() if state.is_early else nullcontext():
            if state.is_early and not await self._until_due(run, attempt.due):
                await self._record(run, state, None)
                return
            attempt = evolve(attempt, started=self._now())
            started, error = self._runtime.seconds(), await self._call(job, run)
        if run._loss is not None:
            self._runtime.log.warn("{loss}; it will be repeated", loss=run._loss)
            await self._insist(lease, [run.fence], [delete_op(run.key)])
        else:
            ended = attempt.started + round((self._runtime.seconds() - started) * 1000)
            await self._record(run, state, evolve(attempt, ended=ended, error=_describe(error)))
        if isinstance(error, SystemExit):  # it would only end the thread of a blocking job
            raise error

    async def _claim(self, lease: HeldLease, item: Item | None, before: State, state: State) -> int:
        """Create the key of the run; return the token, or 0 if another process was faster."""
        key, claim = RUN + self.name, os.urandom(8).hex()
        changes = [put_op(STATE + self.name, encode(state)), put_op(key, claim, lease.id)]
        if before.current is not None and before.current.ended is None:
            interrupted = encode(evolve(before.current, error=INTERRUPTED))
            changes.append(put_op(history_key(self.name, before.count), interrupted))
        is_free = [self._unchanged(item), compare(key, "created", 0)]
        done = await self._insist(lease, is_free, changes)
        if done is None or done.revision:
            return 0 if done is None else done.revision
        found = done.found.get(
            key
        )  # an earlier request, whose answer was lost, may have created it
        return found.created if found is not None and found.value == claim else 0

    async def _until_due(self, run: Run, due: int) -> bool:
        """Wait after an early claim; return whether the job should start."""
        while not self._is_stopping and (left := (due - self._now()) / 1000) > 0:
            await self._changed.wait(left)
        item = self._scheduler.keys.get(STATE + self.name)
        is_paused = item and item.revision > run.token and State.decode(item.value).paused
        return not (self._is_stopping or is_paused)

    async def _call(self, job: Callable[[Run], Any], run: Run) -> BaseException | None:
        """Call the job, unless the run is lost already; return its error."""
        runtime, self._run = self._runtime, run
        try:
            run._check()  # the process may have been stopped since its claim
            self._check_run()
            if run._loss is None:
                with run._lease.in_use():
                    await run.run(runtime.call_work(job, run))
        except (Exception, SystemExit, runtime.Cancelled) as error:
            if runtime.is_cancelling():
                raise
            run._check()
            if isinstance(error, runtime.Cancelled) and self._is_stopping:
                run._lose("its process is stopping")
            if run._loss is None:
                runtime.log.failure("{run} has failed", run=run.title)
            return error
        finally:
            self._run = None
            run._end()
        return None

    def _check_run(self) -> None:
        run, scheduler = self._run, self._scheduler
        if run is None:
            return
        item = scheduler.keys.get(run.key)
        if self._is_cancelled:
            run._lose("its process is stopping")
        elif run._lease is not scheduler.lease:
            run._lose("its lease has ended")
        elif scheduler.revision >= run.token and (item is None or item.created != run.token):
            run._lose("its key was removed")

    async def _record(self, run: Run, state: State, ended: Attempt | None) -> None:
        """Store the outcome, which is None if the job was not called.

        That needs no lease, as long as no other attempt has started.
        """
        key, revision, own = STATE + self.name, run.token, (state.count, state.current)
        while (state.count, state.current) == own:
            after = state.take_back() if ended is None else state.end(ended, self._retries)
            changes = [put_op(key, encode(after)), delete_op(run.key)]
            if ended is not None:
                changes.append(put_op(history_key(self.name, state.count), encode(ended)))
            is_same = [compare(key, "revision", revision)]
            done = await self._insist(None, is_same, changes)
            if done is None or done.revision:
                return
            found = done.found.get(key)  # it was paused, for example
            if found is None:
                break
            state, revision = State.decode(found.value), found.revision
        await self._insist(run._lease, [run.fence], [delete_op(run.key)])

    async def _insist(
        self,
        lease: HeldLease | None,
        comparisons: list[dict[str, Any]],
        changes: list[dict[str, Any]],
    ) -> Outcome | None:
        """Repeat a transaction until it has an outcome; return None if that no longer matters.

        It matters only while ``lease`` lasts, whose key would block the schedule.  A process that
        is stopping tries for one TTL.
        """
        scheduler, give_up_at = self._scheduler, self._runtime.seconds() + self._ttl
        while scheduler.error is None:
            try:
                return await scheduler.writer.write(self.name, comparisons, changes)
            except UringError as error:
                if not is_transient(error):
                    raise
                self._runtime.log.info("{name} waits: {error}", name=self.name, error=error)
            if lease is not None and lease is not scheduler.lease:
                break
            if self._is_stopping and self._runtime.seconds() > give_up_at:
                break
            await self._runtime.sleep(RETRY_SECONDS)
        return None


async def until_stopped(runtime: Runtime, schedules: list[Schedule]) -> None:
    """Wait for schedules that were started, and raise the first error.

    A cancellation interrupts their runs, and is raised when the jobs have ended.
    """
    try:
        for each in schedules:
            await each._until_stopped()
    except runtime.Cancelled:
        for each in schedules:
            each._interrupt()
        await runtime.start(_hurry(runtime, schedules)).finish()
        raise
    for each in schedules:
        if each._serving is not None:
            each._serving.result()


async def _hurry(runtime: Runtime, schedules: list[Schedule]) -> None:
    """Wait for the jobs, but only a little for the nodes."""
    for each in schedules:
        if (run := each._run) is not None:
            await run._changed.until(lambda run=run: run._has_ended)  # type: ignore[misc]
    deadline = runtime.seconds() + HURRY_SECONDS
    for serving in [each._serving for each in schedules if each._serving is not None]:
        if not await serving.wait(deadline - runtime.seconds()):
            serving.cancel()


def _describe(error: BaseException | None) -> str | None:
    if error is None or (isinstance(error, SystemExit) and not error.code):
        return None
    text = f"{type(error).__name__}: {error}".removesuffix(": ")[:ERROR_LENGTH]
    return text.encode(errors="replace").decode()  # JSON has no lone surrogates
