"""Carries out a worker's orders: download, swap, mark and commit, for a few vnodes at a time."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from operator import methodcaller
from typing import TypeAlias, TypeVar

from uring.client.named_rings import rules
from uring.client.named_rings.membership.session import Session
from uring.client.named_rings.orders.closing import close_gracefully
from uring.client.named_rings.orders.new_ring import NewRingGuard
from uring.client.named_rings.orders.replaced_files import ReplacedFiles
from uring.client.named_rings.orders.source import Load
from uring.client.named_rings.orders.source_calls import SourceCalls
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.rules import Action, Situation
from uring.client.named_rings.tasks.retries import Retries
from uring.client.workers.errors import SessionEnded, StepFailed
from uring.core.recipes.rings import LOAD_PROBLEM, Mark, Order, RingState, Vnode
from uring.errors import UringError
from uring.utils.runtime.base import Task

T = TypeVar("T")
Batch: TypeAlias = dict[int, Situation]
BATCH_MAX = 64
BATCH_SECONDS = 0.5
"""No further download joins a batch after this time, so that vnodes open as they arrive."""
CALL_SECONDS = 8.0
PAUSE_SECONDS_MAX = 30.0
SWAP_RETRY_SECONDS = 1.0


class Loads:
    def __init__(self, resources: Resources) -> None:
        self._resources = resources
        self._calls = SourceCalls(resources)
        problems = resources.problems(LOAD_PROBLEM, "stuck")
        self._retries = Retries(resources.runtime, problems)
        self._due: dict[int, None] = {}
        """The ordered vnodes.  One that has failed goes last."""
        self._failed: dict[int, Vnode] = {}
        self._is_loading = False
        self._has_exited = False
        self.new_ring = NewRingGuard(resources, self._calls)
        self.replaced = ReplacedFiles(self._calls)
        self._inherited = set(resources.storage.link.unfinished_swaps)
        """The vnodes whose swap an earlier process has begun, and which still fails."""
        for number in sorted(self._inherited):
            resume = partial(self._resume_swap, number)
            resources.storage.occupy("the swap", number, resume, resources.changes.wake)

    @property
    def missing(self) -> dict[int, int]:
        """The generation of each vnode whose load has failed."""
        return {number: vnode.generation for number, vnode in self._failed.items()}

    def why_closed(self, state: RingState, number: int) -> str:
        """Return why a request should not wait for a vnode, or "" if it should."""
        if number in self._failed and state.vnodes[number].order is not None:
            return "it cannot be loaded from the backup; see uring doctor"
        return self.new_ring.objection(state)

    def progress(self, state: RingState) -> dict[str, object]:
        """Return the fields of an announcement that older nodes would reject."""
        if not (state.knows_orders and self._calls.has_source):
            return {}
        return {"can_load": True, "replaced": self.replaced.listed}

    async def is_empty(self, state: RingState) -> bool:
        if state.knows_orders and self._calls.has_source:
            with suppress(StepFailed):
                return not await self._calls.run(lambda source: source.has_files())
        return False

    def consider(self, number: int, vnode: Vnode, action: Action) -> None:
        if action is Action.LOAD:
            self._due.setdefault(number)
            if number in self._inherited:
                self._failed[number] = vnode
        else:
            self._due.pop(number, None)
        failed = self._failed.get(number)
        if failed is not None and not (number in self._due and failed.has_order_of(vnode)):
            del self._failed[number]
            self._retries.forget(number)

    def start(self, session: Session) -> None:
        resources = self._resources
        for number in filter(resources.gates.is_open, self._due):
            if resources.is_free(number):
                situation = resources.situation(session, number)
                is_wanted = partial(_is_wanted, session, number, situation)
                close = partial(close_gracefully, resources, number, is_wanted)
                resources.claims.start([number], close)
        if self._is_loading:
            return
        ready = (number for number in self._due if self._is_ready(session, number))
        if batch := list(islice(ready, BATCH_MAX)):
            self._is_loading = True
            resources.claims.start(batch, partial(self._run, session, batch))
        elif not (self._due or self.new_ring.objection(session.state)):
            self._calls.release()

    def next_retry(self, after: float) -> float:
        return self._retries.next_retry(after)

    def close(self) -> None:
        self._has_exited = True
        self._retries.clear()

    def _is_ready(self, session: Session, number: int) -> bool:
        resources = self._resources
        if not (resources.is_free(number) and self._retries.is_due(number)):
            return False
        return self._may_proceed(number, resources.situation(session, number))

    def _may_proceed(self, number: int, situation: Situation) -> bool:
        """Even a cancelled order's commit changes the token, which would revoke open blocks."""
        gates = self._resources.gates
        is_closed = not (gates.is_open(number) or gates.is_draining(number))
        return (is_closed and gates.is_idle(number)) if rules.must_swap(situation) else is_closed

    # -- a batch -----------------------------------------------------------------------------------

    async def _run(self, session: Session, numbers: Sequence[int]) -> None:
        resources = self._resources
        batch = {number: resources.situation(session, number) for number in numbers}
        downloaded: Batch = {}
        try:
            await session.read()
            batch = {it: each for it, each in batch.items() if self._is_due(session, it, each)}
            done = {it: each for it, each in batch.items() if not rules.must_swap(each)}
            end = resources.runtime.seconds() + BATCH_SECONDS
            due = {it: each for it, each in batch.items() if it not in done}
            loads = [Load(it, each.vnode.token, _order_of(each)) for it, each in due.items()]
            for index, (number, situation) in enumerate(due.items()):
                has_time = resources.runtime.seconds() < end
                download = partial(self._download, loads[index:])
                if has_time and await self._try(download, session, number, situation):
                    downloaded[number] = situation
            done |= await self._install(session, downloaded)
            await self._commit(session, done)
        except (StepFailed, UringError) as error:
            for number, situation in batch.items():
                self._fail(number, situation, error)
        finally:
            self._is_loading = False

    def _is_due(self, session: Session, number: int, situation: Situation) -> bool:
        current = self._resources.situation(session, number)
        is_ordered = _is_wanted(session, number, situation) and rules.decide(current) is Action.LOAD
        return is_ordered and self._may_proceed(number, current)

    async def _try(
        self,
        step: Callable[[Session, int, Situation], Awaitable[None]],
        session: Session,
        number: int,
        situation: Situation,
    ) -> bool:
        """Return whether the step has succeeded.  Its failure affects no other vnode."""
        began = self._resources.runtime.seconds()
        try:
            if _is_wanted(session, number, situation):
                await step(session, number, situation)
                return True
        except StepFailed as error:
            if _is_wanted(session, number, situation):
                # Otherwise, a large, damaged vnode would keep the disk busy.
                pause = min(self._resources.runtime.seconds() - began, PAUSE_SECONDS_MAX)
                self._fail(number, situation, error, pause)
        return False

    def _fail(self, number: int, situation: Situation, error: Exception, pause: float = 0) -> None:
        self._failed[number] = situation.vnode
        self._retries.fail(number, f"vnode {number}: {error}", is_certain=True, pause=pause)
        self._due[number] = self._due.pop(number, None)

    async def _download(
        self, loads: Sequence[Load], session: Session, number: int, situation: Situation
    ) -> None:
        load, *upcoming = loads
        lineages = session.state.lineages
        await self._calls.read_backup(
            lambda source: source.download(load, upcoming, lineages),
            partial(_is_wanted, session, number, situation),
        )

    async def _install(self, session: Session, downloaded: Batch) -> Batch:
        """Swap the downloads in, and return those for which that has succeeded."""
        swapped: Batch = {}
        try:
            if downloaded:
                await session.read()
            marked = {
                number: situation
                for number, situation in downloaded.items()
                if await self._try(self._mark_arrival, session, number, situation)
            }
            await self._resources.directory.sync()
            for number, situation in marked.items():
                if await self._try(self._swap, session, number, situation):
                    swapped[number] = situation
        except (StepFailed, UringError, SessionEnded):
            await self._discard(downloaded.keys() - swapped.keys())
            raise
        await self._discard(downloaded.keys() - swapped.keys())
        return swapped

    async def _discard(self, numbers: Iterable[int]) -> None:
        for number in sorted(set(numbers) - self._resources.storage.busy.keys()):
            with suppress(StepFailed):  # the next download or start tries again
                await self._calls.run(methodcaller("discard_download", number))

    async def _mark_arrival(self, session: Session, number: int, situation: Situation) -> None:
        """Let a crash's remains be dropped, but only where there are no other files."""
        resources = self._resources
        if situation.mark.is_blank and not situation.mark.found:
            asking = resources.storage.has_data(number, resources.changes.wake)
            is_vacant = not await self._result_of(asking, number)
        else:
            is_vacant = rules.has_remains(resources.situation(session, number))
        if is_vacant:
            resources.directory.set_marks({number: Mark("arriving", situation.vnode.generation)})

    async def _swap(self, session: Session, number: int, situation: Situation) -> None:
        resources = self._resources
        storage = resources.storage
        if rules.has_remains(situation):
            await resources.give_up(session, {number: Mark("arriving", situation.vnode.generation)})
            await self._result_of(storage.drop(number, resources.changes.wake), number)
        swap = partial(self._swap_files, number, situation)
        swapping = storage.occupy("the swap", number, swap, resources.changes.wake)
        await self._result_of(swapping, number)

    async def _swap_files(self, number: int, situation: Situation) -> None:
        order = _order_of(situation)
        await self._calls.run(lambda source: source.begin_swap(number, order))
        await self._finish_swap(number, partial(self._fail, number, situation))

    async def _resume_swap(self, number: int) -> None:
        def report(error: Exception) -> None:
            self._retries.fail(number, f"vnode {number}: {error}", is_certain=True)

        await self._finish_swap(number, report)
        self._inherited.discard(number)
        self._failed.pop(number, None)
        self._retries.forget(number)

    async def _finish_swap(self, number: int, on_failure: Callable[[Exception], None]) -> None:
        """A vnode with half of its files stays busy, so that nothing can serve or send it."""
        while True:
            try:
                await self._calls.run(lambda source: source.finish_swap(number))
                break
            except StepFailed as error:
                if self._has_exited:
                    raise
                on_failure(error)
                self._resources.changes.notify()
                await self._resources.runtime.sleep(SWAP_RETRY_SECONDS)
        self.replaced.note_change()

    async def _result_of(self, call: Task[T], number: int) -> T:
        """A call that takes too long keeps only its own vnode busy."""
        resources = self._resources
        busy = resources.storage.busy
        seconds = self._retries.patience(number, CALL_SECONDS)
        if not await resources.changes.until(lambda: number not in busy, seconds):
            raise StepFailed(f"{busy[number]} has not ended in {seconds:g} s; check the disk")
        return call.result()

    async def _commit(self, session: Session, done: Mapping[int, Situation]) -> None:
        resources = self._resources
        if not done:
            return
        await resources.directory.mark({it: rules.loaded_mark(each) for it, each in done.items()})
        session.check()
        loaded = [(number, each.vnode.token) for number, each in done.items()]
        await resources.calls.step(
            "CommitLoads", worker=resources.name, lease=session.lease.id, vnodes=loaded
        )
        await session.read()


def _is_wanted(session: Session, number: int, situation: Situation) -> bool:
    return session.is_active and session.state.vnodes[number].has_order_of(situation.vnode)


def _order_of(situation: Situation) -> Order:
    assert situation.vnode.order is not None
    return situation.vnode.order
