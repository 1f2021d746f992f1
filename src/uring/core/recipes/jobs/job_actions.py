"""Triggers, retries, pauses and resumes jobs, for both the client and the node's routes."""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from attrs import frozen
from msgspec.structs import replace

from uring.core.recipes.jobs.schedules.keys import STATE
from uring.core.recipes.jobs.schedules.state import State, encode, unknown_schedule
from uring.core.recipes.jobs.timer_store import TimerStore
from uring.core.recipes.jobs.timers import ClaimInfo, Pause, Record, TimerKeys
from uring.core.recipes.stored_json import HasValue
from uring.utils.batching import slices

NAMES_PER_TXN = 16
"""The number of timers per transaction, low enough that the largest fit in one etcd request."""


def retry_if_idle(record: Record | None, now: int, *, is_claimed: bool) -> Record | None:
    """Return a timer's record after a retry, which does not change a running timer."""
    return record if record is None or is_claimed else record.retry(now)


class FoundTimer(NamedTuple):
    """A timer as it was read.  The methods return the record that an action gives it."""

    exists: bool
    record: Record | None
    """None if the timer does not exist, or cannot be decoded."""
    claim: HasValue | None

    def retried(self, now: int) -> Record | None:
        return retry_if_idle(self.record, now, is_claimed=self.claim is not None)

    def triggered(self, now: int) -> Record | None:
        if self.record is None:
            return None
        claim = ClaimInfo.of(self.claim)
        # The claim may belong to an earlier timer of the same name, which this one has replaced.
        if claim is not None and claim.id == self.record.id:
            return replace(self.record, is_triggered=True)
        return self.record.trigger(now)


@frozen
class TimerAction:
    """Gives timers the records that ``rule`` returns, although workers may be changing them."""

    store: TimerStore
    keys: TimerKeys
    rule: Callable[[FoundTimer], Record | None]

    async def apply(self, names: Sequence[str]) -> dict[str, bool]:
        """Return whether each timer has changed.  Those without a record are left out."""
        batches = list(slices(names, NAMES_PER_TXN))
        results = await self.store.map(self._apply_to_batch, batches)
        return {name: has_changed for each in results for name, has_changed in each.items()}

    async def _apply_to_batch(self, names: Sequence[str]) -> dict[str, bool]:
        tries = self.store.tries(f"the timer {names[0]!r}")
        while (result := await self._commit(next(tries), names)) is None:
            if half := len(names) // 2:  # one busy timer must not keep failing the others
                first = await self._apply_to_batch(names[:half])
                return first | await self._apply_to_batch(names[half:])
        return result

    async def _commit(self, store: TimerStore, names: Sequence[str]) -> dict[str, bool] | None:
        """Read and change the timers.  Return None if one of them has changed in between."""
        keys = self.keys
        items = await store.get([kind + name for name in names for kind in (keys.timer, keys.run)])
        result = {}
        expected = {}
        changes: dict[str, str | None] = {}
        for name in names:
            timer = items.get(keys.timer + name)
            claim = items.get(keys.run + name)
            old = Record.of(timer)
            new = self.rule(FoundTimer(timer is not None, old, claim))
            if timer is None or old is None:
                continue
            result[name] = new != old
            if new != old:
                expected[keys.timer + name] = timer.revision
                expected[keys.run + name] = claim.revision if claim else 0
                changes |= keys.changes(name, old, new, claim is not None)
        return result if not changes or await store.commit(expected, changes) else None


async def retry_timers(store: TimerStore, keys: TimerKeys, names: Sequence[str], now: int) -> int:
    """Retry those of the timers that have failed and are not running, and return their count."""
    result = await TimerAction(store, keys, lambda found: found.retried(now)).apply(names)
    return sum(result.values())


async def pause_timers(store: TimerStore, keys: TimerKeys, pause: Pause) -> None:
    await store.commit({keys.paused: 0}, {keys.paused: pause.encode()})


async def resume_timers(store: TimerStore, keys: TimerKeys) -> None:
    await store.commit({}, {keys.paused: None})


async def update_schedule(store: TimerStore, name: str, change: Callable[[State], State]) -> None:
    """Apply ``change`` to the schedule's state.  Raise NotFound for an unknown schedule."""
    key = STATE + name
    for attempt in store.tries(f"the schedule {name!r}"):
        item = (await attempt.get([key])).get(key)
        if item is None:
            raise unknown_schedule(name)
        state = change(State.decode(item.value))
        if await attempt.commit({key: item.revision}, {key: encode(state)}):
            return
