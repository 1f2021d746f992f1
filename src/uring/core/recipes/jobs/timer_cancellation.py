"""Cancels many timers, also while workers are running them or the disk is full."""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import NamedTuple

from attrs import define, field

from uring.core.recipes.jobs.timer_filters import TimerFilter
from uring.core.recipes.jobs.timer_history import add_cancellation, keep_of
from uring.core.recipes.jobs.timer_store import (
    CHARACTERS_MAX,
    OPERATIONS_MAX,
    TimerStore,
    Versioned,
    get_many,
)
from uring.core.recipes.jobs.timers import Record, TimerKeys
from uring.errors import DiskFull, Overloaded

BATCH_SIZES = (OPERATIONS_MAX, 8, 1)
"""The maximum number of timers per transaction in each round; later rounds use the last size.

One changed timer fails its whole transaction, so the batches shrink until it is alone.
"""
ROUNDS_BEFORE_FORCE = 5
ROUNDS_MAX = 40


class _Deletion(NamedTuple):
    name: str
    expected: dict[str, int]
    changes: dict[str, str | None]


@define(eq=False)
class Cancellation:
    """Cancels the timers that match ``filter``.  The history names ``caller`` as the author."""

    store: TimerStore
    keys: TimerKeys
    filter: TimerFilter
    caller: str
    now: int
    _has_space: bool = field(default=True, init=False)

    async def cancel(self, timers: Mapping[str, Versioned]) -> int:
        """Cancel the timers, given their records as last read, and return how many were cancelled.

        Each round tries all remaining timers.  Repeating a failed batch immediately would keep
        competing for the timers that workers are running, and never get ahead of them.

        Raises Overloaded, after cancelling the others, if a timer changes in every round and the
        filter depends on its record.
        """
        count = 0
        rounds = 0
        while timers:
            if rounds == ROUNDS_MAX:
                raise Overloaded(
                    f"the timer {next(iter(timers))!r} keeps changing; cancel it by name, or pause"
                    " the set, and then repeat this call"
                )
            # Without force, nobody could stop a timer that runs continuously.
            is_forced = rounds >= ROUNDS_BEFORE_FORCE and not self.filter.depends_on_record
            size = BATCH_SIZES[min(rounds, len(BATCH_SIZES) - 1)]
            batches = list(_batches(await self._plan(timers, is_forced), size))
            failed = [name for each in await self.store.map(self._commit, batches) for name in each]
            count += len(timers) - len(failed)
            current = await get_many(self.store, self.keys.timer, failed)
            timers = {name: it for name, it in current.items() if self.filter.matches_stored(it)}
            rounds += 1
        return count

    async def _plan(self, timers: Mapping[str, Versioned], is_forced: bool) -> list[_Deletion]:
        keys = self.keys
        options = await self.store.get([keys.options])
        keep = keep_of(options.get(keys.options)) if self._has_space else 0
        histories = await get_many(self.store, keys.history, list(timers)) if keep else {}
        deletions = []
        for name, timer in timers.items():
            record = Record.of(timer)
            history = histories.get(name)
            # A new claim is no conflict.  It leaves the record alone, and only deletes the index
            # entries that this deletes too.
            expected = {keys.timer + name: timer.revision}
            changes = keys.changes(name, record, None)
            if keep:
                expected[keys.history + name] = history.revision if history else 0
                changes |= add_cancellation(
                    keys, name, history, record, self.caller, self.now, keep
                )
            if is_forced:
                expected = {}
                changes |= keys.overwrite(name, None)
            deletions.append(_Deletion(name, expected, changes))
        return deletions

    async def _commit(self, batch: Sequence[_Deletion]) -> list[str]:
        """Send one transaction, and return the names of the timers that it did not cancel."""
        expected = {key: revision for each in batch for key, revision in each.expected.items()}
        changes = {key: value for each in batch for key, value in each.changes.items()}
        try:
            is_applied = await self.store.commit(expected, changes)
        except DiskFull:
            # A full cluster still accepts deletes, so the next round records no history.
            if not any(changes.values()):
                raise
            self._has_space = False
            is_applied = False
        return [] if is_applied else [each.name for each in batch]


def _batches(deletions: Iterable[_Deletion], size: int) -> Iterator[list[_Deletion]]:
    batch: list[_Deletion] = []
    operations = 0
    characters = 0
    for each in deletions:
        length = sum(len(key) + len(value or "") for key, value in each.changes.items())
        operations += len(each.changes)
        characters += length
        if batch and (
            len(batch) == size or operations > OPERATIONS_MAX or characters > CHARACTERS_MAX
        ):
            yield batch
            batch = []
            operations = len(each.changes)
            characters = length
        batch.append(each)
    if batch:
        yield batch
