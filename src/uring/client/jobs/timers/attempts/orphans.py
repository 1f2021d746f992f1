"""Finds orphaned claims, whose workers are gone, and releases them as crashed attempts."""

from collections.abc import Sequence
from typing import Any

from uring.client.errors import InvalidValue
from uring.client.jobs.batching import Step
from uring.client.jobs.results import Result
from uring.client.jobs.timers.attempts.release import EndingRemoval, Release
from uring.client.jobs.timers.state import WorkerState
from uring.client.results import Item
from uring.core.recipes.jobs.keyed_timers import SlotInfo
from uring.core.recipes.jobs.retry_and_crash_rules import GIVEN_UP
from uring.core.recipes.jobs.timers import ClaimInfo, Record, is_creator_registered
from uring.core.recipes.transactions import compare, delete_op
from uring.utils.runtime.base import Condition


class OrphanRecovery:
    def __init__(self, state: WorkerState) -> None:
        self._state = state
        self._session = state.session
        self._is_wanted = True
        self._changed = Condition(state.context.runtime)

    def request(self) -> None:
        """Schedule a scan for orphaned claims, for example because a worker has left."""
        self._is_wanted = True
        self._changed.notify()

    async def run(self) -> None:
        while True:
            await self._changed.until(
                lambda: self._is_wanted and self._session.revision and self._state.keep is not None
            )
            self._is_wanted = False
            if not await self._session.tried(self._look()):
                self._is_wanted = True

    async def _look(self) -> None:
        session = self._session
        async for item in session.calls.keys(self._state.keys.run):
            if (info := ClaimInfo.of(item)) is None:
                continue
            if (is_gone := self._absence_of_worker(info.lease, item)) is not None:
                self._state.exchange.add(_Crash(self._state, item, info, is_gone))
        async for item in session.calls.keys(self._state.keys.keyed.slot):
            slot = SlotInfo.of(item)
            if slot is not None and self._absence_of_worker(slot.lease, item) is not None:
                self._state.exchange.add(_AbandonedSlot(self._state, item, slot))
        endings = self._state.keys.ending
        async for item in session.calls.keys(endings):
            self._state.exchange.add(EndingRemoval(self._state, item.key.removeprefix(endings)))

    def _absence_of_worker(self, lease: int, item: Item) -> dict[str, Any] | None:
        """Return None if the worker that created ``item`` is still registered.

        Otherwise, return a transaction condition that holds while that worker is gone.
        """
        session = self._session
        key = session.key_of(lease)
        since = session.keys[key].created if key in session.keys else 0
        return (
            None if is_creator_registered(item.created, since) else compare(key, "created", since)
        )


class _AbandonedSlot(Step):
    """The step that frees a concurrency slot whose claim no longer exists."""

    def __init__(self, state: WorkerState, slot: Item, info: SlotInfo) -> None:
        self.name = info.timer
        self.conditions = [
            compare(slot.key, "revision", slot.revision),
            compare(state.keys.run + info.timer, "created", slot.created, "!="),
        ]
        self.operations = [delete_op(slot.key)]


class _Crash(Release):
    """The step that releases a dead worker's claim, and records the attempt as crashed.

    The timer's record is not read in advance.  The first transaction assumes that there is none,
    and the resulting conflict supplies the record for the retry.
    """

    def __init__(
        self, state: WorkerState, claim: Item, info: ClaimInfo, is_gone: dict[str, Any]
    ) -> None:
        name = claim.key.removeprefix(state.keys.run)
        is_orphan = [compare(claim.key, "revision", claim.revision), is_gone]
        super().__init__(state, name, info, claim.created, is_orphan, None, None)
        self._ending = "failed"
        self.reads = [state.keys.history + name]

    def plan(self) -> bool:
        self._ended = None
        try:
            return super().plan()
        except InvalidValue as error:  # leave the claim to a worker that can use the record
            self._state.log_error(self.name, f"cannot be retried by this worker: {error}")
            return False

    def _transition(self, current: Record) -> Record:
        state = self._state
        begun = current.begin(self._info.started)
        now = state.session.clock.now_ms()
        crashed = begun.crash(now, state.job.options.rules, self._info.is_alone)
        self._ended = begun, Result(0, crashed.error)
        return crashed

    def on_success(self, revision: int, results: Sequence[Any]) -> None:
        super().on_success(revision, results)
        if self._ended is not None and self._ended[1].error == GIVEN_UP:
            self._state.log_error(self.name, f"is {GIVEN_UP}")
