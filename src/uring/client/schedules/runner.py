"""The work of one process for one schedule: wait for a run, claim it, call the job, record it."""

from __future__ import annotations

import os
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import evolve
from msgspec.structs import replace

from uring.client.context import process_name
from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.leases import HeldLease
from uring.client.results import Item
from uring.client.schedules.job import STUCK_MAX, Ending, Job
from uring.client.schedules.run import Run
from uring.client.schedules.scheduler import Scheduler
from uring.client.schedules.service import LOOK_SECONDS
from uring.client.schedules.timetable import now_ms
from uring.client.schedules.turns import Order, digest
from uring.client.schedules.writes import Outcome
from uring.client.transactions import compare, delete_op, put_op
from uring.errors import UringError
from uring.recipes.schedules.attempts import GIVEN_UP, INTERRUPTED, SUSPECT_CRASHES
from uring.recipes.schedules.keys import CRASHES, RUN, STATE, history_key
from uring.recipes.schedules.state import Attempt, Crashes, Missed, Offer, State, encode, run_id
from uring.recipes.schedules.timetable import Timetable
from uring.runtime.base import Condition

if TYPE_CHECKING:
    from uring.client.context import Context

FEW_SCHEDULES, EARLY_MS = 200, 4000
"""A client with more schedules claims each run so long before it is due.  Many runs are due at the
full minute, and every process has to read the claims of all others, which would delay the jobs."""


class Runner:
    def __init__(
        self,
        context: Context,
        name: str,
        timetable: Timetable,
        missed: Missed,
        ttl: float,
        job: Job,
    ) -> None:
        self.name, self._timetable, self._missed, self._job = name, timetable, missed, job
        self._context, self._runtime = context, context.runtime
        self._state_key, self._run_key, self._crashes_key = STATE + name, RUN + name, CRASHES + name
        self._offer = Offer(digest(repr(timetable)), now_ms(self._runtime))
        self._order: Order | None = None
        self._is_awake = False
        self._changed = Condition(self._runtime)
        self._scheduler = Scheduler.shared(context, ttl, job.options.silent_for)
        self._scheduler.add(self)

    # -- waiting for a due time ------------------------------------------------------------------

    def _wake(self) -> None:
        self._scheduler.offer(self, not (self._job.is_stopping or self._job.stuck))
        self._is_awake = True
        self._changed.notify()

    async def serve(self) -> None:
        """Work until the job is stopping."""
        scheduler = self._scheduler
        try:
            while not self._job.is_stopping:
                if scheduler.error is not None:
                    raise scheduler.error
                self._is_awake = False
                try:
                    wait = await self._step()
                except InvalidValue as error:  # a foreign value, or a zone that is unknown here
                    self._runtime.log.error(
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

    async def _step(self) -> float:
        """Do what the keys ask of this process; return the seconds until it may have to do more.

        After a write, the watch tells of this change, or of a faster one.
        """
        scheduler, now = self._scheduler, self._scheduler.clock.now_ms()
        order = self._order = self._find_order()
        if order is None:
            return LOOK_SECONDS
        item = scheduler.keys.get(self._state_key)
        state = None if item is None else State.decode(item.value)
        wait, own = LOOK_SECONDS, self._timetable
        if order.newest == self._offer.digest and (state is None or state.timetable != own):
            wait = scheduler.wait_for_turn(order.rank, now - self._offer.since)
            if not wait:
                state = state.with_timetable(own, now) if state else State(own, own.after(now))
                await self._store(item, state)
                return LOOK_SECONDS
        if state is None or self._run_key in scheduler.keys:
            return wait
        return min(wait, await self._run_if_due(item, state, order))

    def _find_order(self) -> Order | None:
        """A process with a stuck job leaves the runs to the others, if there are any."""
        if not self._job.stuck:
            return self._scheduler.order(self.name)
        if self._job.stuck < STUCK_MAX and self._scheduler.is_needed(self.name):
            return Order(0, 1, "", self._offer.since)
        return None

    async def _run_if_due(self, item: Item | None, state: State, order: Order) -> float:
        scheduler, now, current = self._scheduler, self._scheduler.clock.now_ms(), state.current
        noted = scheduler.keys.get(self._crashes_key)
        crashes = Crashes.of(state, None if noted is None else noted.value)
        rank = (order.rank - state.failures) % order.processes  # a retry goes to the next one
        if current is not None and current.ended is None and not crashes.is_over:
            if wait := scheduler.wait_for_turn(rank, now):  # many schedules crash together
                return wait
            if state.is_early and current.attempt == 1 and current.started > now:
                await self._store(item, state.take_back())  # its process has ended meanwhile
            else:
                await self._record_crash(item, state, current, crashes)
            return LOOK_SECONDS
        if (start := state.pending) is None:
            return LOOK_SECONDS
        if not self._job.company.is_open(self._wake):
            return LOOK_SECONDS
        if not rank and now < start and noted is None and (lead := self._lead(state)):
            if now < start - lead:
                return (start - lead - now) / 1000
            await self._attempt(item, state.begin_early(process_name()), crashes)
            return LOOK_SECONDS
        if wait := scheduler.wait_for_turn(rank, now - max(start, crashes.not_before)):
            return wait
        begun = state.begin(now, process_name(), self._missed, order.since)
        if begun.current is None:
            await self._store(item, begun)
        elif crashes.crashes < SUSPECT_CRASHES:
            await self._attempt(item, begun, crashes)
        elif self._job.company.admit_suspect(self._wake):
            try:
                await self._attempt(item, begun, crashes)
            finally:
                self._job.company.dismiss_suspect()
        return LOOK_SECONDS

    def _lead(self, state: State) -> int:
        """Return the milliseconds by which the next run is claimed early."""
        if self._scheduler.count <= FEW_SCHEDULES or state.current is not None or state.former:
            return 0
        # A frequent schedule would otherwise be claimed all the time.
        return max(0, min(EARLY_MS, (state.next - state.begun) // 2))

    async def _record_crash(
        self, item: Item | None, state: State, crashed: Attempt, before: Crashes
    ) -> None:
        now = self._scheduler.clock.now_ms()
        crashes, crashed = before.one_more(now), evolve(crashed, error=INTERRUPTED)
        if self._job.options.rules.gives_up(state.counted_attempts, before.is_alone):
            crashed = evolve(crashed, ended=max(now, crashed.started), error=GIVEN_UP)
            state = state.end(crashed, is_repeated=False)
        is_stored = await self._store(
            item,
            state,
            put_op(self._crashes_key, encode(crashes)),
            put_op(history_key(self.name, state.count), encode(crashed)),
        )
        if is_stored and crashed.error == GIVEN_UP:
            self._runtime.log.error("a run of {name!r} is {error}", name=self.name, error=GIVEN_UP)

    async def _store(self, read: Item | None, state: State, *changes: dict[str, Any]) -> bool:
        """Replace the state; return False if another process was faster."""
        writes = [put_op(self._state_key, encode(state)), *changes]
        done = await self._scheduler.writer.write(self.name, [self._unchanged(read)], writes)
        return done.revision > 0

    def _unchanged(self, read: Item | None) -> dict[str, Any]:
        return compare(self._state_key, "revision", 0 if read is None else read.revision)

    # -- one attempt -----------------------------------------------------------------------------

    async def _attempt(self, item: Item | None, state: State, before: Crashes) -> None:
        lease, attempt, name = self._scheduler.lease, state.current, self.name
        assert lease is not None and attempt is not None
        due, crashes = (
            state.timetable.as_datetime(attempt.due),
            Crashes(state.count, before.crashes),
        )
        token = await self._claim(lease, item, state, crashes)
        if not token:
            return
        identity = run_id(name, attempt.due)
        run = Run(self._context, lease, self._run_key, name, identity, due, attempt.attempt, token)
        try:
            if state.is_early and not await self._until_due(run, attempt.due):
                await self._take_back(run, state)
                return
            self._check(run)
            attempt = evolve(attempt, started=self._scheduler.clock.now_ms())
            await self._job.attempt(
                run,
                state.counted_attempts,
                crashes.crashes,
                partial(self._mark, run, crashes),
                partial(self._record, run, state, attempt, crashes),
            )
        except GeneratorExit:  # in a forked child, for example, which must leave the lease alone
            raise
        except BaseException:
            if lease is self._scheduler.lease:  # other schedules would renew the key of the run
                self._scheduler.lose_lease(f"{run.title} could not be recorded")
            raise
        if self._job.stuck:
            self._wake()

    async def _claim(
        self, lease: HeldLease, item: Item | None, state: State, crashes: Crashes
    ) -> int:
        """Create the key of the run; return the token, or 0 if another process was faster."""
        key, claim = self._run_key, os.urandom(8).hex()
        changes = [put_op(self._state_key, encode(state)), put_op(key, claim, lease.id)]
        if self._crashes_key in self._scheduler.keys:
            changes.append(put_op(self._crashes_key, encode(crashes)))
        is_free = [self._unchanged(item), compare(key, "created", 0)]
        done = await self._insist(is_free, changes, lease)
        if done is None or done.revision:
            return 0 if done is None else done.revision
        # An earlier request, whose answer was lost, may have created the key.
        found = done.found.get(key)
        return found.created if found is not None and found.value == claim else 0

    async def _until_due(self, run: Run, due: int) -> bool:
        """Wait after an early claim; return whether the job should start."""
        run._prepare_thread(EARLY_MS / 1000)
        while (left := due - self._scheduler.clock.now_ms()) > 0:
            if self._job.is_stopping or left > EARLY_MS:  # the clock was set back
                return False
            await self._changed.wait(left / 1000)
        self._check(run)
        run._check()
        item = self._scheduler.keys.get(self._state_key)
        is_paused = item and item.revision > run.token and State.decode(item.value).paused
        return not (self._job.is_stopping or is_paused or run._loss)

    async def _take_back(self, run: Run, state: State) -> None:
        """Undo an early claim.  If it is lost, the next process does that."""

        def changes(state: State, revision: int) -> list[dict[str, Any]]:
            return [put_op(self._state_key, encode(state.take_back()))]

        await self._end_claim(run, state, changes, needs_lease=True)

    def _check_run(self) -> None:
        for run in list(self._job.runs):
            self._check(run)

    def _check(self, run: Run) -> None:
        scheduler, item = self._scheduler, self._scheduler.keys.get(run.key)
        if run._lease is not scheduler.lease:
            run._lose("its lease has ended")
        elif scheduler.revision >= run.token and (item is None or item.created != run.token):
            run._lose("its key was removed")

    async def _mark(self, run: Run, crashes: Crashes, is_alone: bool) -> None:
        put = put_op(self._crashes_key, encode(replace(crashes, is_alone=is_alone)))
        await self._insist([run.fence], [put], run._lease, once=True)

    async def _record(
        self, run: Run, state: State, attempt: Attempt, crashes: Crashes, ending: Ending | None
    ) -> None:
        """Store the outcome.  That needs no lease, as long as no other attempt has started."""
        history, rules = history_key(self.name, state.count), self._job.options.rules
        if ending is None:
            interrupted = put_op(history, encode(evolve(attempt, error=INTERRUPTED)))
            no_crash = put_op(self._crashes_key, encode(replace(crashes, is_over=True)))

            def give_back(state: State, revision: int) -> list[dict[str, Any]]:
                return [put_op(self._state_key, encode(state.interrupt())), interrupted, no_crash]

            await self._end_claim(run, state, give_back, needs_lease=True)
            return
        counted = state.counted_attempts
        ended = attempt.started + round(ending.seconds * 1000)
        attempt = evolve(attempt, ended=ended, error=ending.error)
        is_repeated = ending.error is not None and rules.allows_retry(state.failures + 1, counted)
        is_noted = self._crashes_key in self._scheduler.keys or rules.is_last(counted)

        def changes(state: State, revision: int) -> list[dict[str, Any]]:
            found = [
                put_op(history, encode(attempt)),
                put_op(self._state_key, encode(state.end(attempt, is_repeated))),
            ]
            if ending.ends_process:
                found.append(put_op(self._crashes_key, encode(crashes.one_more(ended))))
            elif is_noted or revision != run.token:  # another process may have noted a crash
                found.append(delete_op(self._crashes_key))
            return found

        await self._end_claim(run, state, changes, needs_lease=False)

    async def _end_claim(
        self,
        run: Run,
        state: State,
        changes: Callable[[State, int], list[dict[str, Any]]],
        needs_lease: bool,
    ) -> None:
        """Delete the key of the run, and make ``changes`` if the state still has its attempt.

        ``changes`` gets the newest state and its revision.
        """
        revision, own = run.token, (state.count, state.current)
        fence, lease = ([run.fence], run._lease) if needs_lease else ([], None)
        while (state.count, state.current) == own:
            is_same = compare(self._state_key, "revision", revision)
            writes = [delete_op(run.key), *changes(state, revision)]
            done = await self._insist([*fence, is_same], writes, lease)
            if done is None or done.revision or not done.holds(fence):
                return
            found = done.found.get(self._state_key)  # it was paused, for example
            if found is None:
                break
            try:
                state, revision = State.decode(found.value), found.revision
            except InvalidValue:
                break
        await self._insist([run.fence], [delete_op(run.key)], run._lease)

    async def _insist(
        self,
        comparisons: list[dict[str, Any]],
        changes: list[dict[str, Any]],
        lease: HeldLease | None = None,
        once: bool = False,
    ) -> Outcome | None:
        return await self._scheduler.insist(
            self.name, comparisons, changes, lambda: self._job.is_stopping, lease, once
        )
