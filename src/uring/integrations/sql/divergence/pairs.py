"""The rule: reads, compares and advances the pairs of one database.

A row equals its key, or is one ahead during a step.  Any other difference means that the store
with the lower count went back.  Nobody steps while that is so, and later traffic therefore cannot
erase the evidence.
"""

from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from attrs import define, evolve, field, frozen

from uring.client import compare, put_op
from uring.client.calls.keys import KeyCalls
from uring.client.jobs.store import ClientStore
from uring.core.recipes import assignments
from uring.core.recipes.jobs.divergence import Counter, Store
from uring.core.recipes.jobs.timer_store import OPERATIONS_MAX, Versioned
from uring.errors import Forbidden, Unavailable
from uring.integrations.sql.backend import Backend
from uring.integrations.sql.divergence.rows import CounterRow, CounterRows
from uring.integrations.sql.outbox_guards import keys_of
from uring.utils.batching import slices

STEPS = 2
"""The steps for an activity.  After only one, a cluster that has lost it would look as if the
step were still in progress."""
ROUNDS_MAX = 8


class Loss(NamedTuple):
    store: Store
    since: int
    """The time of the last count that the store still has, in milliseconds."""
    alias: str | None = None


@frozen
class Pair:
    name: str
    row: CounterRow
    stored: Versioned | None = None
    """The key, which must have been read after the row."""

    @property
    def key(self) -> str:
        return keys_of(self.name).counter + self.row.label.id

    @property
    def counter(self) -> Counter:
        return Counter.of(self.stored) or Counter(0, self.row.label.began)

    @property
    def loss(self) -> Loss | None:
        if self.row.number < self.counter.count:
            return Loss("database", self.row.label.time)
        if self.row.number > self.counter.count + 1:
            return Loss("cluster", self.counter.time)
        return None

    @property
    def is_unchanged(self) -> dict[str, Any]:
        # A restored cluster hands out its revisions again, so compare the value.
        if self.stored is None:
            return compare(self.key, "revision", 0)
        return compare(self.key, "value", self.stored.value)


@define
class Pairs:
    """Its methods block, and raise the errors of both stores."""

    backend: Backend
    calls: KeyCalls
    forbidden: dict[str, str] = field(factory=dict, init=False)
    """The keys that the token may not read, by set.  Their pairs are left out."""

    @property
    def rows(self) -> CounterRows:
        return CounterRows(self.backend)

    def observe(self, rows: Mapping[str, CounterRow]) -> list[Pair]:
        """Read the keys of these rows.  A loss in the result is certain.

        A pair is left out if others have stepped since its row was read.
        """
        pairs = self._with_keys(rows)
        suspects = [each.name for each in pairs if each.loss]
        later = self.rows.read(suspects) if suspects else {}
        return [each for each in pairs if not each.loss or later.get(each.name) == each.row]

    def advance(self, pairs: Iterable[Pair], active: Collection[str]) -> set[str]:
        """Take the steps for the ``active`` sets, and finish those that others have begun.

        Returns the names of the sets that are not done.
        """
        current = [each for each in pairs if not each.loss]
        goals = {each.name: _goal(each, each.name in active) for each in current}
        for _ in range(ROUNDS_MAX):
            for each in current:
                if each.loss or each.counter.count >= goals[each.name]:
                    del goals[each.name]
            if not goals:
                break
            current = self._step([each for each in current if each.name in goals])
            if overtaken := goals.keys() - {each.name for each in current}:
                current += self.observe(self.rows.read(overtaken))
        return set(goals)

    def settle(self, names: Collection[str]) -> None:
        """Make the pairs of these sets agree, by raising the count of the store that went back.

        The pair keeps its ID, and its counts never fall, so going back to the same backup again is
        noticed too.
        """
        waiting = set(names)
        settled = set()
        for _ in range(ROUNDS_MAX):
            pairs = self.observe(self.rows.read(waiting))
            lost = [each for each in pairs if each.loss]
            settled |= {each.name for each in lost}
            behind = {it.name: (it.row, it.counter.count) for it in lost if _is_row_behind(it)}
            self.rows.raise_to(behind)
            self._store([each for each in lost if not _is_row_behind(each)])
            self.advance([each for each in pairs if each.name in settled], settled)
            waiting = {each.name for each in lost}
            if not waiting:
                return
        raise Unavailable("the counters that detect divergence keep changing; try again")

    def in_use(self, names: Collection[str]) -> set[str]:
        """Return those of the sets that have timers or items."""

        async def is_in_use(name: str) -> bool:
            keys = keys_of(name)
            prefix = keys.items if isinstance(keys, assignments.AssignmentKeys) else keys.timer
            with suppress(Forbidden):
                return bool((await self.calls.page(prefix, limit=1)).items)
            return False

        listed = sorted(names)
        found = self.for_each(is_in_use, listed)
        return {name for name, is_used in zip(listed, found, strict=True) if is_used}

    def for_each[T](self, request: Callable[[Any], Awaitable[T]], parts: Sequence[Any]) -> list[T]:
        return self.backend.wait(self._cluster.map(request, parts)) if parts else []

    @property
    def _cluster(self) -> ClientStore:
        return ClientStore(self.calls, self.backend.context.runtime)

    def _step(self, pairs: Collection[Pair]) -> list[Pair]:
        """Take or finish one step, and return the pairs for which nobody else was faster."""
        level = {it.name: (it.row, it.row.number + 1) for it in pairs if _is_level(it)}
        raised = self.rows.raise_to(level)
        begun = [evolve(each, row=raised[each.name]) for each in pairs if each.name in raised]
        return self._store([*begun, *(each for each in pairs if each.name not in level)])

    def _store(self, pairs: Sequence[Pair]) -> list[Pair]:
        """Raise each key to its row's count if it is unchanged, and return the raised pairs."""

        async def store(pair: Pair) -> Pair | None:
            value = Counter(pair.row.number, pair.row.label.time).encode()
            put = put_op(pair.key, value)
            done = await self.calls.txn([pair.is_unchanged], [put], repeatable=True)
            return evolve(pair, stored=Versioned(value, done.revision)) if done else None

        return [each for each in self.for_each(store, pairs) if each]

    def _with_keys(self, rows: Mapping[str, CounterRow]) -> list[Pair]:
        pairs = [Pair(name, row) for name, row in rows.items()]
        batches = self.for_each(self._read_keys, list(slices(pairs, OPERATIONS_MAX)))
        return [pair for batch in batches for pair in batch]

    async def _read_keys(self, pairs: Sequence[Pair]) -> list[Pair]:
        try:
            found = await self._cluster.get([each.key for each in pairs])
        except Forbidden:
            if len(pairs) == 1:
                self.forbidden[pairs[0].name] = pairs[0].key
                return []
            half = len(pairs) // 2
            return await self._read_keys(pairs[:half]) + await self._read_keys(pairs[half:])
        for each in pairs:
            self.forbidden.pop(each.name, None)
        return [evolve(each, stored=found.get(each.key)) for each in pairs]


def _is_level(pair: Pair) -> bool:
    return pair.row.number == pair.counter.count


def _is_row_behind(pair: Pair) -> bool:
    return pair.row.number < pair.counter.count


def _goal(pair: Pair, is_active: bool) -> int:
    """Return the count to reach.  It is a multiple of STEPS, so that unfinished steps show."""
    number = pair.row.number
    return number + -number % STEPS + (STEPS if is_active else 0)
