"""The worker for a set of timers, which claims due timers, runs them and records the results."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Iterable
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, TypeAlias

from msgspec.structs import replace

from uring.client.context import process_name
from uring.client.errors import InvalidValue
from uring.client.jobs.claim import Claim, JobSession, Operations, Records
from uring.client.jobs.error_text import describe_error
from uring.client.jobs.execution import STUCK_MAX, Job, Progress
from uring.client.jobs.lifecycle import LOOK_SECONDS
from uring.client.jobs.log_filter import log_fields
from uring.client.jobs.results import Result
from uring.client.jobs.run import Run
from uring.client.jobs.timers.changes import as_operations
from uring.client.jobs.timers.due_queue import Due, DueQueue
from uring.client.jobs.timers.history import HistoryCleaner, store_keep
from uring.client.lease_renewal import HeldLease
from uring.client.results import Item
from uring.client.transactions import compare, delete_op, get_op, put_op
from uring.client.watches.followed_keys import FollowedKeys
from uring.recipes.due_times import is_known_zone
from uring.recipes.retry_and_crash_rules import GIVEN_UP, INTERRUPTED, outcome_of
from uring.recipes.timer_history import Event, add_event, keep_of
from uring.recipes.timers import ClaimInfo, Entry, Keys, Record, WorkerInfo
from uring.runtime.base import Cancellable, Condition
from uring.runtime.thread_pool import ReusedThreads

if TYPE_CHECKING:
    from uring.client.context import Context

BUSY_MS = 1000
"""How long to leave an index entry alone while its timer is running."""
Transition: TypeAlias = Callable[[Record], Record | None]


class TimerWorker(JobSession):
    """Runs a set of timers in this process.

    A timer is claimed only when its job can start immediately, so a crash delays only the timers
    that were running.
    """

    def __init__(self, context: Context, name: str, ttl: float, job: Job, concurrency: int) -> None:
        super().__init__(context, Keys(name).worker, ttl, job.options.silent_for)
        self._name, self._keys, self._job = name, Keys(name), job
        self._process, self._numbers = process_name(), count(1)
        self._concurrency, self._threads = concurrency, ReusedThreads(self.runtime._run_in_thread)
        self._busy: set[int] = set()
        """The numbers of the claims whose job has not ended."""
        self._unfinished = 0
        """The number of tasks that hold or release a claim."""
        self._idle = Condition(self.runtime)
        self._queue = DueQueue(context, self._keys, self._dispatch)
        self._suspects: list[Due] = []
        """The suspects that are due, and wait for the end of another suspect."""
        self._alarm: Cancellable | None = None
        self._alarm_at = 0
        self._is_dispatching = False
        self._may_have_orphans = True
        self._keep: int | None = None
        """The milliseconds for which the history is kept; None until that is known."""
        self._cleaner = HistoryCleaner(context, self, name)

    async def serve(self, keep: int | None) -> None:
        """Claim and run due timers until this worker is asked to stop."""
        workers = FollowedKeys(self._context, self._keys.worker)
        tasks = self._queue.follow(), self._recover_orphans(), self._cleaner.run()
        self.open(self._follow(workers), self._follow_options(keep), *tasks)
        try:
            await self._idle.until(
                lambda: (self._job.is_stopping or self.error) and not self._unfinished
            )
            if self.error is not None and not self._job.is_stopping:
                raise self.error
        except GeneratorExit:  # after which nothing can be awaited
            raise
        except BaseException:
            self._job.interrupt()
            await self._abandon()
            raise
        await self.close()

    def wake(self) -> None:
        for due in self._suspects:
            self._queue.put_back(due)
        self._suspects.clear()
        self._dispatch()
        self._idle.notify()

    # -- the other workers -----------------------------------------------------------------------

    def _value(self) -> str:
        return WorkerInfo(self._process, self.clock.ahead).encode()

    def _on_keys(self, changed: Iterable[str]) -> None:
        self._may_have_orphans = True
        self._cleaner.wake()
        self._on_registered()

    def _on_registered(self) -> None:
        if self.lease is not None and self.key in self.keys:
            rank = sorted(self.keys).index(self.key)
            self._queue.share(rank, len(self.keys), self.lease.id % 2**32)
            self._dispatch()

    def _on_lease_lost(self) -> None:
        for run in list(self._job.runs):
            run._lose("its lease expired or was revoked")

    def _on_closed(self) -> None:
        super()._on_closed()
        self._set_alarm(None)
        self._idle.notify()

    async def _recover_orphans(self) -> None:
        """Record the crashes of the timers whose workers are gone."""
        while True:
            await self._changed.until(
                lambda: self._may_have_orphans and self.revision and self._keep is not None
            )
            self._may_have_orphans = False
            if not await self.tried(self._look_for_orphans()):
                self._may_have_orphans = True

    async def _look_for_orphans(self) -> None:
        async for item in self.calls.keys(self._keys.run):
            if (info := ClaimInfo.of(item)) is not None:
                self._recover_if_orphan(item, info)

    def _recover_if_orphan(self, item: Item, info: ClaimInfo) -> None:
        """In a copy of the cluster, a later worker can have the lease of a claim."""
        key = self.key_of(info.lease)
        since = self.keys[key].created if key in self.keys else 0
        if not 0 < since < item.created:
            is_orphan = [
                compare(item.key, "revision", item.revision),
                compare(key, "created", since),
            ]
            self._spawn(self._record_crash(item.key.removeprefix(self._keys.run), info, is_orphan))

    async def _record_crash(self, name: str, info: ClaimInfo, is_orphan: Operations) -> None:
        def crash(record: Record) -> Record:
            now, rules = self.clock.now_ms(), self._job.options.rules
            return record.begin(info.started).crash(now, rules, info.is_alone)

        claim = self._claim_of(name)
        try:
            stored = await self._release(claim, info, is_orphan, {}, crash, Result(0, INTERRUPTED))
        except InvalidValue as error:  # the claim remains for a worker that can use the record
            self._log_error(name, f"cannot be retried by this worker: {error}")
            return
        if stored is not None and stored.error == GIVEN_UP:
            self._log_error(name, f"is {GIVEN_UP}")

    def _log_error(self, name: str, text: str) -> None:
        message = "the timer {uring_timer!r} of {uring_job!r} {text}"
        self.runtime.log.error(message, text=text, **log_fields(self._name, name, None, None))

    # -- the history -----------------------------------------------------------------------------

    async def _follow_options(self, keep: int | None) -> None:
        while not await self.tried(store_keep(self._context, self._keys, keep)):
            pass
        async with FollowedKeys(self._context, self._keys.options) as changes:
            async for keys, _ in changes:
                self._keep = keep_of(keys.get(self._keys.options))
                self._cleaner.set_keep(self._keep)
                self._changed.notify()
                self._dispatch()

    # -- waiting for a due time ------------------------------------------------------------------

    def _dispatch(self) -> None:
        """Claim what is due, and set the alarm for the next timer."""
        if self._is_dispatching:  # in Twisted, a task begins within the call that starts it
            return
        self._is_dispatching = True
        try:
            now, queue = self.clock.now_ms(), self._queue
            while (lease := self._lease_for_claim()) and (due := queue.peek()):
                if due.turn > now:
                    self._set_alarm(due.turn)
                    return
                queue.take()
                if not self._job.isolation.acquire(due.entry.crashes, self.wake):
                    self._suspects.append(due)
                    continue
                number = next(self._numbers)
                info = ClaimInfo(due.entry.id, lease.id, self._process, now, number, merges=True)
                self._busy.add(number)
                self._spawn(self._handle(due, info, lease), partial(self._handled, due, info))
        finally:
            self._is_dispatching = False

    def _lease_for_claim(self) -> HeldLease | None:
        """Return the lease if another job can start."""
        busy = len(self._busy) + max(0, self._job.stuck - STUCK_MAX)
        if (
            self._keep is None
            or busy >= self._concurrency
            or self._job.is_stopping
            or self._job.stalls.is_paused
            or not self.registered_at
        ):
            return None
        return self.lease if self._job.isolation.is_open(self.wake) else None

    def _set_alarm(self, time: int | None) -> None:
        if self._alarm is not None:
            if time is not None and time >= self._alarm_at:
                return
            self._alarm.cancel()
            self._alarm = None
        if time is not None:
            wait = min((time - self.clock.now_ms()) / 1000, LOOK_SECONDS)
            self._alarm_at = time
            self._alarm = self.runtime.call_later(max(wait, 0.001), self._ring)

    def _ring(self) -> None:
        self._alarm = None
        self._dispatch()

    def _spawn(
        self, work: Coroutine[Any, Any, None], on_end: Callable[[], None] = lambda: None
    ) -> None:
        """Start a task whose error ends the worker, so that others take over its claims."""

        def ended(result: None, error: BaseException | None) -> None:
            self._unfinished -= 1
            if error is not None:
                self.fail(error)
            on_end()
            if not self._unfinished:
                self._idle.notify()

        self._unfinished += 1
        self.runtime.drive(work, ended)

    # -- one attempt -----------------------------------------------------------------------------

    def _claim_of(self, name: str) -> Claim:
        key = self._keys.run + name
        return Claim(self, name, key, lambda: self._job.is_stopping, self._keys.history_prefixes)

    async def _handle(self, due: Due, info: ClaimInfo, lease: HeldLease) -> None:
        claim, own, timer = (
            self._claim_of(due.name),
            self.key_of(lease.id),
            self._keys.timer + due.name,
        )
        conditions = [
            compare(due.key, "revision", due.revision),
            compare(own, "lease", lease.id),  # nobody looks for the claims of a former worker
        ]
        reads = [get_op(key) for key in self._record_keys(due.name)]
        changes = [delete_op(due.key), *reads]
        done = await claim.acquire(info.encode(), conditions, changes, lease, is_leased=False)
        if done is not None and done.revision and timer not in done.found:  # the answer was lost
            read = await claim.retry_txn([], reads, lease)
            done = None if read is None else done._replace(found=read.found)
        elif done is not None and not done.revision and own not in done.found:
            if lease is self.lease:
                self.lose_lease("the lease expired or was revoked")
            done = None
        if done is None:
            self._queue.put_back(due)
            return
        if not done.revision and done.holds(conditions):  # an earlier run is still in progress
            self._queue.put_back(due._replace(turn=self.clock.now_ms() + BUSY_MS))
            return
        self._queue.forget(due)
        if done.revision:
            await self._attempt(claim, due, info, lease, done.revision, done.found)
        else:
            self._queue.step_back(due, info.started, self.clock.now_ms())

    def _handled(self, due: Due, info: ClaimInfo) -> None:
        self._free(info)
        self._job.isolation.release(due.entry.crashes)

    def _free(self, info: ClaimInfo) -> None:
        if info.number in self._busy:
            self._busy.remove(info.number)
            self._dispatch()

    async def _attempt(
        self,
        claim: Claim,
        due: Due,
        info: ClaimInfo,
        lease: HeldLease,
        token: int,
        found: Records,
    ) -> None:
        is_own = [compare(claim.key, "created", token)]
        record = Record.of(found.get(self._keys.timer + due.name))
        release = partial(self._release, claim, info, is_own, found)
        if (
            record is None
            or (record.id, record.start, record.failed) != (info.id, due.time, False)
            or not is_known_zone(record.timetable.zone)
        ):
            await release(lambda unchanged: unchanged)  # this corrects the key in the index
            return
        try:
            begun = record.begin(info.started)
            time, data = begun.timetable.as_datetime(begun.due), begun.decode_data()
        except InvalidValue as error:
            self._log_error(due.name, f"cannot run: {error}")
            await release(
                partial(replace, start=self._later(), error=describe_error(error), traceback=None)
            )
            return

        async def mark(is_alone: bool) -> None:
            put = put_op(claim.key, replace(info, is_alone=is_alone).encode())
            await claim.retry_txn(is_own, [put], lease, once=True)

        async def finish(result: Result | None) -> None:
            self._free(info)  # so that the next claim shares the transaction
            result = result or Result(0, INTERRUPTED)
            now = self.clock.now_ms()
            retry_at = 0 if result.retry_in is None else now + result.retry_in
            if result.is_interrupted:
                await release(begun.interrupt(retry_at).with_options_of, result, begun)
                return
            if result.is_snoozed:
                later = begun.postpone(retry_at) if result.is_blocked else begun.snooze(retry_at)
                await release(later.with_options_of)
                return
            ended = begun.end(now, result.error, result.retry_in, result.exits)
            ended = ended and replace(ended, traceback=result.traceback)
            await release(lambda current: ended and ended.with_options_of(current), result, begun)

        context, name = self._context, self._name
        run = Run(context, lease, claim.key, name, begun.run_id, time, begun.attempts, token)
        run.timer, run.data, run._threads = due.name, data, self._threads.run
        if lease is not self.lease:
            run._lose("its lease expired or was revoked")
        progress = Progress(begun.counted_attempts, begun.failures, begun.crashes, begun.snoozes)
        await self._job.attempt(run, progress, mark, finish)

    def _record_keys(self, name: str) -> list[str]:
        timer = self._keys.timer + name
        return [timer, self._keys.history + name] if self._keep else [timer]

    async def _release(
        self,
        claim: Claim,
        info: ClaimInfo,
        conditions: Operations,
        found: Records,
        transition: Transition,
        result: Result | None = None,
        begun: Record | None = None,
    ) -> Record | None:
        """Delete a claim and change its timer; return the new record if this call has stored it.

        ``begun`` is the record with which this process started the attempt.  A timer that was
        replaced in the meantime only gets the error of ``result``.
        """
        keys, name, keep = self._keys, claim.name, self._keep or 0
        new: Record | None = None

        def changes(records: Records) -> Operations:
            nonlocal new
            item, attempted, outcome = records[keys.timer + name], begun, result
            old = new = Record.of(item)
            if old is None and item is not None:  # a later release may be able to run it
                self._log_error(name, "cannot run: this release cannot read its record")
                return [put_op(keys.due_key(name, self._later()), Entry(info.id).encode())]
            if old is not None and old.id == info.id:
                new = transition(old)
                if result is not None and begun is None and new is not None:  # it has crashed
                    attempted, outcome = old.begin(info.started), result._replace(error=new.error)
            elif old is not None and result is not None and _marks_successor(result):
                new = replace(old, error=result.error, traceback=result.traceback)
            wanted = keys.release(name, old, new)
            if keep and outcome is not None and attempted is not None:
                event = self._event(attempted, info, outcome)
                self._cleaner.has_grown = True
                wanted |= add_event(keys, name, records[keys.history + name], event, keep)
            return as_operations(wanted)

        records = {key: found.get(key) for key in self._record_keys(name)}
        return new if await claim.release(conditions, records, changes) else None

    def _event(self, begun: Record, info: ClaimInfo, result: Result) -> Event:
        outcome, now = outcome_of(result.error), self.clock.now_ms()
        duration = None if result.error in (INTERRUPTED, GIVEN_UP) else round(result.seconds * 1000)
        event = Event.about(begun, outcome, info.process, info.started, now)
        event = replace(event, is_skipped=result.is_skipped)
        return replace(event, duration=duration, error=result.error, traceback=result.traceback)

    def _later(self) -> int:
        """Return the time at which a timer that cannot run is tried again."""
        return self.clock.now_ms() + round(LOOK_SECONDS * 1000)


def _marks_successor(result: Result) -> bool:
    """Return whether a timer that was set during the run gets the run's error."""
    return result.error is not None and not result.is_interrupted
