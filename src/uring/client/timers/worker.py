"""The work of one process for a set of timers: claim those that are due, and record their runs."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any, TypeAlias

from msgspec.structs import replace

from uring.client.context import process_name
from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.leases import HeldLease
from uring.client.results import Item
from uring.client.schedules.job import STUCK_MAX, Ending, Job, describe_error
from uring.client.schedules.presence import Presence
from uring.client.schedules.run import Run
from uring.client.schedules.service import LOOK_SECONDS
from uring.client.schedules.writes import Outcome
from uring.client.timers.changes import as_operations
from uring.client.timers.upcoming import Due, Upcoming
from uring.client.transactions import compare, delete_op, get_op, put_op
from uring.client.watches.followed_keys import FollowedKeys
from uring.errors import UringError
from uring.recipes import timers
from uring.recipes.schedules.attempts import GIVEN_UP, INTERRUPTED, SUSPECT_CRASHES
from uring.recipes.schedules.timetable import is_known_zone
from uring.recipes.timers import Claim, Entry, Keys, Record
from uring.runtime.base import Cancellable, Condition
from uring.runtime.threads import ReusedThreads

if TYPE_CHECKING:
    from uring.client.context import Context

Transition: TypeAlias = Callable[[Record], Record | None]


class Worker(Presence):
    """Claims a timer only when the job can start at once, so that its end delays no others."""

    def __init__(self, context: Context, name: str, ttl: float, job: Job, concurrency: int) -> None:
        super().__init__(context, ttl, job.options.silent_for)
        self._title = f"the timers {name!r}"
        self._name, self._keys, self._job = name, Keys(name), job
        self._process, self._numbers = process_name(), count(1)
        self._concurrency, self._threads = concurrency, ReusedThreads(self._runtime._run_in_thread)
        self._busy: set[int] = set()
        """The numbers of the claims whose job has not ended."""
        self._unfinished = 0
        """The number of tasks that hold or release a claim."""
        self._idle = Condition(self._runtime)
        self._upcoming = Upcoming(context, self._keys, self._dispatch)
        self._suspects: list[Due] = []
        """The suspects that are due, and wait for the end of another suspect."""
        self._alarm: Cancellable | None = None
        self._alarm_at = 0
        self._is_dispatching = False
        self._workers: dict[str, Item] = {}
        self._workers_revision = 0
        self._may_have_orphans = True

    async def serve(self) -> None:
        """Work until the job is stopping."""
        self._open(self._follow_workers(), self._upcoming.follow(), self._recover_orphans())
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
        await self._leave()

    def wake(self) -> None:
        for due in self._suspects:
            self._upcoming.put_back(due)
        self._suspects.clear()
        self._dispatch()
        self._idle.notify()

    # -- the other workers -----------------------------------------------------------------------

    async def _follow_workers(self) -> None:
        async with FollowedKeys(self._context, self._keys.worker) as changes:
            async for self._workers, _ in changes:
                self._workers_revision, self._may_have_orphans = changes.revision, True
                self._joined()
                self._changed.notify()

    def _key_of(self, lease: int) -> str:
        return self._keys.worker_key(lease)

    def _value(self) -> str:
        return timers.Worker(self._process, self.clock.ahead).encode()

    def _joined(self) -> None:
        self._check_key(self._workers, self._workers_revision)
        if self.lease is not None and self.key in self._workers:
            rank = sorted(self._workers).index(self.key)
            self._upcoming.share(rank, len(self._workers), self.lease.id % 2**32)
            self._dispatch()

    def _lease_lost(self) -> None:
        for run in list(self._job.runs):
            run._lose("its lease has ended")

    def _closed(self) -> None:
        self._set_alarm(None)
        self._idle.notify()

    async def _recover_orphans(self) -> None:
        """Record the crashes of the timers whose workers are gone."""
        while True:
            await self._changed.until(lambda: self._may_have_orphans and self._workers_revision)
            self._may_have_orphans = False
            try:
                async for item in self.calls.keys(self._keys.run):
                    if (claim := Claim.decode(item.value)) is not None:
                        self._recover_if_orphan(item, claim)
            except UringError as error:
                if not is_transient(error):
                    raise
                self._may_have_orphans = True
                await self._runtime.sleep(RETRY_SECONDS)

    def _recover_if_orphan(self, item: Item, claim: Claim) -> None:
        """In a copy of the cluster, a later worker can have the lease of a claim."""
        key = self._key_of(claim.lease)
        joined = self._workers[key].created if key in self._workers else 0
        if 0 < joined < item.created:
            return

        name = item.key.removeprefix(self._keys.run)
        is_orphan = [compare(item.key, "revision", item.revision), compare(key, "created", joined)]
        self._spawn(self._record_crash(name, claim, is_orphan))

    async def _record_crash(self, name: str, claim: Claim, is_orphan: list[dict[str, Any]]) -> None:
        def crash(record: Record) -> Record:
            now, rules = self.clock.now_ms(), self._job.options.rules
            return record.begin(claim.started).crash(now, rules, claim.is_alone)

        try:
            stored = await self._release(name, claim, is_orphan, None, crash, INTERRUPTED)
        except InvalidValue as error:  # the claim remains for a worker that can use the record
            self._log_error(name, f"cannot be retried by this worker: {error}")
            return
        if stored is not None and stored.error == GIVEN_UP:
            self._log_error(name, f"is {GIVEN_UP}")

    def _log_error(self, name: str, text: str) -> None:
        message = "the timer {timer!r} of {name!r} {text}"
        self._runtime.log.error(message, timer=name, name=self._name, text=text)

    # -- waiting for a due time ------------------------------------------------------------------

    def _dispatch(self) -> None:
        """Claim what is due, and set the alarm for the next timer."""
        if self._is_dispatching:  # in Twisted, a task begins within the call that starts it
            return
        self._is_dispatching = True
        try:
            now, upcoming = self.clock.now_ms(), self._upcoming
            while (lease := self._lease_for_claim()) and (due := upcoming.peek()):
                if due.turn > now:
                    self._set_alarm(due.turn)
                    return
                upcoming.take()
                is_suspect = due.entry.crashes >= SUSPECT_CRASHES
                if is_suspect and not self._job.company.admit_suspect(self.wake):
                    self._suspects.append(due)
                    continue
                number = next(self._numbers)
                claim = Claim(due.entry.id, lease.id, self._process, now, number, merges=True)
                self._busy.add(number)
                self._spawn(self._handle(due, claim, lease), partial(self._handled, due, claim))
        finally:
            self._is_dispatching = False

    def _lease_for_claim(self) -> HeldLease | None:
        """Return the lease if another job can start."""
        busy = len(self._busy) + max(0, self._job.stuck - STUCK_MAX)
        if busy >= self._concurrency or self._job.is_stopping or not self._joined_at:
            return None
        return self.lease if self._job.company.is_open(self.wake) else None

    def _set_alarm(self, time: int | None) -> None:
        if self._alarm is not None:
            if time is not None and time >= self._alarm_at:
                return
            self._alarm.cancel()
            self._alarm = None
        if time is not None:
            wait = min((time - self.clock.now_ms()) / 1000, LOOK_SECONDS)
            self._alarm_at = time
            self._alarm = self._runtime.call_later(max(wait, 0.001), self._ring)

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
                self._close(error)
            on_end()
            if not self._unfinished:
                self._idle.notify()

        self._unfinished += 1
        self._runtime.drive(work, ended)

    # -- one attempt -----------------------------------------------------------------------------

    async def _handle(self, due: Due, claim: Claim, lease: HeldLease) -> None:
        token, item = await self._claim(due, claim, lease)
        if token:
            await self._attempt(due, claim, lease, token, item)

    def _handled(self, due: Due, claim: Claim) -> None:
        self._free(claim)
        if due.entry.crashes >= SUSPECT_CRASHES:
            self._job.company.dismiss_suspect()

    def _free(self, claim: Claim) -> None:
        if claim.number in self._busy:
            self._busy.remove(claim.number)
            self._dispatch()

    async def _claim(self, due: Due, claim: Claim, lease: HeldLease) -> tuple[int, Item | None]:
        """Return the token, 0 if the timer was taken or changed, and the key with its record."""
        keys, value, own = self._keys, claim.encode(), self._key_of(lease.id)
        key, timer = keys.run + due.name, keys.timer + due.name
        is_free = [
            compare(due.key, "revision", due.revision),
            compare(key, "created", 0),
            compare(own, "lease", lease.id),  # nobody looks for the claims of a former worker
        ]
        changes = [delete_op(due.key), put_op(key, value), get_op(timer)]
        done = await self._insist(due.name, is_free, changes, lease)
        if done is not None and not done.revision and own not in done.found:
            if lease is self.lease:
                self.lose_lease("the lease has ended")
            done = None
        if done is None:
            self._upcoming.put_back(due)
            return 0, None
        self._upcoming.forget(due)
        if done.revision:
            return done.revision, done.found.get(timer)
        # An earlier request, whose answer was lost, may have created the key.
        found = done.found.get(key)
        if found is None or found.value != value:
            self._upcoming.step_back(due, claim.started, self.clock.now_ms())
            return 0, None
        read = await self._insist(due.name, [], [get_op(timer)], lease)
        return found.created, None if read is None else read.found.get(timer)

    async def _attempt(
        self, due: Due, claim: Claim, lease: HeldLease, token: int, item: Item | None
    ) -> None:
        key, rules = self._keys.run + due.name, self._job.options.rules
        is_own = compare(key, "created", token)
        release = partial(self._release, due.name, claim, [is_own], item)
        record = Record.of(item)
        if (
            record is None
            or (record.id, record.start, record.failed) != (claim.id, due.time, False)
            or not is_known_zone(record.timetable.zone)
        ):
            await release(lambda unchanged: unchanged)  # this corrects the key in the index
            return
        try:
            begun = record.begin(claim.started)
            time, data = begun.timetable.as_datetime(begun.due), begun.decode_data()
        except InvalidValue as error:
            self._log_error(due.name, f"cannot run: {error}")
            await release(partial(replace, start=self._later(), error=describe_error(error)))
            return

        async def mark(is_alone: bool) -> None:
            put = put_op(key, replace(claim, is_alone=is_alone).encode())
            await self._insist(due.name, [is_own], [put], lease, once=True)

        async def end(ending: Ending | None) -> None:
            self._free(claim)  # so that the next claim shares the transaction
            if ending is None:
                await release(begun.interrupt().with_options_of)
                return
            ended = begun.end(self.clock.now_ms(), ending.error, rules, ending.ends_process)
            await release(lambda current: ended and ended.with_options_of(current), ending.error)

        run = Run(self._context, lease, key, self._name, begun.run_id, time, begun.attempts, token)
        run.timer, run.data, run._threads = due.name, data, self._threads.run
        if lease is not self.lease:
            run._lose("its lease has ended")
        await self._job.attempt(run, begun.counted_attempts, begun.crashes, mark, end)

    async def _release(
        self,
        name: str,
        claim: Claim,
        conditions: list[dict[str, Any]],
        item: Item | None,
        transition: Transition,
        error: str | None = None,
    ) -> Record | None:
        """Delete a claim and change its timer; return the new record if this call has stored it.

        ``item`` is the timer's key as far as it is known.  A timer that was replaced in the
        meantime only gets the ``error``.
        """
        keys = self._keys
        while True:
            old = new = Record.of(item)
            if old is not None and old.id == claim.id:
                new = transition(old)
            elif old is not None and error is not None:
                new = replace(old, error=error)
            changes = keys.release(name, old, new)
            if item is not None and old is None:  # a later release may be able to run it
                self._log_error(name, "cannot run: this release cannot read its record")
                later = keys.due_key(name, self._later())
                changes = {keys.run + name: None, later: Entry(claim.id).encode()}
            is_same = compare(keys.timer + name, "revision", 0 if item is None else item.revision)
            done = await self._insist(name, [*conditions, is_same], as_operations(changes))
            if done is None or done.revision or not done.holds(conditions):
                return new if done is not None and done.revision else None
            item = done.found.get(keys.timer + name)

    def _later(self) -> int:
        """Return the time at which a timer that cannot run is tried again."""
        return self.clock.now_ms() + round(LOOK_SECONDS * 1000)

    async def _insist(
        self,
        name: str,
        comparisons: list[dict[str, Any]],
        changes: list[dict[str, Any]],
        lease: HeldLease | None = None,
        once: bool = False,
    ) -> Outcome | None:
        return await self.insist(
            name, comparisons, changes, lambda: self._job.is_stopping, lease, once
        )
