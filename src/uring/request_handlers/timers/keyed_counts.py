"""Counts the waiting timers that have a concurrency key, and finds the largest backlogs.

A concurrency key's *backlog* is the number of its timers that are due but have not started.  The
by-time index sorts timers by period (a fixed span of due times), then by concurrency key.

Counting takes a bounded amount of work, however many timers and keys there are.  Whole periods and
backlogs are counted with count-only range queries, which are cheap because a node updates their
results incrementally.  Individual index entries are read in only two places: at the start of the
index, and in the period that contains the cutoff time.
"""

from collections import Counter
from collections.abc import Iterable, Sequence
from functools import partial
from typing import Any

from attrs import define, field, frozen

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.jobs.keyed_timers import PERIOD_MS, KeyedIndex, Position
from uring.core.recipes.jobs.timer_limits import PublishedLimits
from uring.core.recipes.jobs.timers import TimerKeys, WorkerInfo
from uring.request_handlers.named_sets import count_prefix, count_range, key_range
from uring.utils.batching import slices

FEW_KEYS = 100
"""Results with more keys than this are decoded in a thread, so as not to block the reactor."""
PAGE_ENTRIES = 500
SAMPLE_PAGE_ENTRIES = 100
"""The page size for reading the oldest timers.  They provide only examples and the keys to count,
and a backlog may be polled for hours, so these pages are small."""
PAGES_MAX = 10
SLOTS_MAX = 10_000
RUNNING_KEYS_MAX = 1000
"""Backlogs are counted for at most this many of the concurrency keys that have running timers."""
CANDIDATES_MAX = 10
"""Backlogs are also counted for this many of the most common keys among the oldest due timers."""
COUNTS_PER_READ = 20
"""The number of ranges that one request counts.

A node does not cache counts below 1,000, and starts a request again in another thread once it has
visited 20,000 keys.  With this many ranges, a repeated request is not started twice.
"""


async def read_limits(engine: Engine, keys: TimerKeys, is_stale: bool) -> PublishedLimits:
    paused, workers, full, slots = await read(
        engine,
        Range(CLIENT + keys.paused.encode()),
        prefix_range(keys.worker),
        prefix_range(keys.full),
        prefix_range(keys.keyed.slot, limit=SLOTS_MAX, keys_only=True),
        stale=is_stale,
    )
    infos = {_text(item): WorkerInfo.decode(item.value) for item in workers.items}
    work = partial(
        PublishedLimits.of,
        keys,
        infos,
        {_text(item): item.value for item in full.items},
        map(_text, slots.items),
        bool(paused.items),
    )
    return await compute(engine, work, len(slots.items) > FEW_KEYS)


@frozen
class KeyedCounts:
    waiting: int = 0
    next: int | None = None
    limited: int = 0
    late: int = 0
    late_since: int | None = None
    examples: Sequence[tuple[int, str]] = ()
    """Examples of late timers, as (due time in milliseconds, name), oldest first."""
    backlogs: Sequence[dict[str, Any]] = ()
    is_counting: bool = False
    """Whether a range was too large for one count, so that the numbers are too low."""


@define
class _Scan:
    positions: list[Position] = field(factory=list)
    skipped: list[Position] = field(factory=list)
    """The last entry of each full page, which marks a gap in the scan.

    The next page started at the next concurrency key or time period, so any remaining timers with
    the entry's key and period were not read.
    """
    is_complete: bool = False


@define
class KeyedCounter:
    _engine: Engine
    _index: KeyedIndex
    _limits: PublishedLimits
    _is_stale: bool
    _is_counting: bool = field(default=False, init=False)

    async def count(self, now: int, late_before: int) -> KeyedCounts:
        index = self._index
        limits = self._limits
        (first,) = await self._read(prefix_range(index.by_time, limit=1, keys_only=True))
        if not first.items:
            return KeyedCounts()
        last_period = max([now, *(each.time for each in self._parse(first))])
        end = index.period_of(last_period + PERIOD_MS)
        oldest = await self._scan(index.by_time, end, SAMPLE_PAGE_ENTRIES)
        if not oldest.positions:
            return KeyedCounts()
        backlogs = await self._count_by_key(oldest, self._candidates(oldest, now), now + 1)
        saturated = [key for key in backlogs if key in limits.saturated]
        late = 0
        if oldest.positions[0].time - oldest.positions[0].time % PERIOD_MS > now:
            limited = 0  # Nothing is due, as in most sets.
        elif limits.limits_all_keys:
            unlimited = sorted(limits.unlimited)
            limited = await self._count_before(now + 1)
            limited = max(0, limited - sum(backlogs[key] for key in unlimited))
            late = sum((await self._count_by_key(oldest, unlimited, late_before)).values())
        else:
            limited = sum(backlogs[key] for key in saturated)
            # A timer is not late if its concurrency key is at its limit (saturated), so subtract
            # those timers from the total.  Count them first.  Otherwise, a timer that starts
            # between the two reads would be in the total but not subtracted, and so be reported as
            # late.
            excused = await self._count_by_key(oldest, saturated, late_before)
            if not (excused and self._is_counting):  # or else too few would be subtracted
                late = await self._count_before(late_before) - sum(excused.values())
        # This comes last, so that the node can continue from its count of the earlier periods.
        (everything,) = await self._read(count_prefix(index.by_time))
        examples = sorted(
            (each.time, each.name)
            for each in oldest.positions
            if each.time < late_before and not limits.hold_back(each.concurrency_key)
        )
        late_since = examples[0][0] if examples else None
        if late > 0 and not examples and not oldest.is_complete:
            reached = oldest.positions[-1].time
            late_since = min(reached - reached % PERIOD_MS, late_before - 1)
        return KeyedCounts(
            waiting=everything.count,
            next=min(each.time for each in oldest.positions),
            limited=limited,
            late=0 if late_since is None else max(late, len(examples)),
            late_since=late_since,
            examples=examples,
            backlogs=limits.largest(backlogs),
            is_counting=self._is_counting or everything.more,
        )

    def _candidates(self, oldest: _Scan, now: int) -> list[str]:
        """Return the concurrency keys whose backlogs are worth counting.

        These are the keys that are at their concurrency limit, and those likely to have the largest
        backlogs.
        """
        limits = self._limits
        running = sorted(limits.running, key=lambda key: key not in limits.saturated)
        seen = Counter(each.concurrency_key for each in oldest.positions if each.time <= now)
        candidates = running[:RUNNING_KEYS_MAX]
        candidates += sorted((limits.saturated - limits.running.keys()) | limits.unlimited)
        candidates += (key for key, _ in seen.most_common(CANDIDATES_MAX))
        candidates += (each.concurrency_key for each in oldest.skipped)
        return list(dict.fromkeys(candidates))

    async def _count_by_key(self, scan: _Scan, keys: Sequence[str], before: int) -> dict[str, int]:
        """Count each key's timers that are due before ``before``.

        Only the keys whose timers ``scan`` may have missed need a query.
        """
        index = self._index
        counts: dict[str, int] = {}
        if keys and scan.is_complete:
            seen = Counter(each.concurrency_key for each in scan.positions if each.time < before)
            skipped = {each.concurrency_key for each in scan.skipped}
            counts = {key: seen[key] for key in keys if key not in skipped}
        unread = [key for key in keys if key not in counts]
        found = await self._count((index.due_of(it), index.due_before(it, before)) for it in unread)
        return counts | dict(zip(unread, found, strict=True))

    async def _count_before(self, time: int) -> int:
        index = self._index
        period = index.period_of(time)
        divided = await self._scan(period, index.period_of(time + PERIOD_MS), PAGE_ENTRIES)
        ranges = [(index.by_time, period)]
        for each in divided.skipped:
            if each.time < time:
                end = index.entry_keys(Position(each.concurrency_key, time, ""))[1]
                ranges.append((index.entry_keys(each)[1] + "\0", end))
        return sum(each.time < time for each in divided.positions) + sum(await self._count(ranges))

    async def _scan(self, start: str, end: str, entries: int) -> _Scan:
        """Read up to PAGES_MAX pages of the by-time index.

        After each page, skip ahead to the next concurrency key or time period, so that one key with
        a huge backlog cannot fill all the pages.
        """
        scan = _Scan()
        for _ in range(PAGES_MAX):
            (page,) = await self._read(key_range(start, end, limit=entries, keys_only=True))
            is_large = len(page.items) > FEW_KEYS
            positions = await compute(self._engine, partial(self._parse, page), is_large)
            scan.positions += positions
            if not (page.more and positions):
                scan.is_complete = True
                break
            scan.skipped.append(positions[-1])
            start = self._index.group_end(positions[-1])
        return scan

    def _parse(self, page: RangeResult) -> list[Position]:
        positions = []
        for item in page.items:
            try:
                positions.append(self._index.parse_entry(item.key.decode()))
            except ValueError:  # Skip keys that uring did not write.
                continue
        return positions

    async def _count(self, ranges: Iterable[tuple[str, str]]) -> list[int]:
        counts: list[int] = []
        for batch in slices(list(ranges), COUNTS_PER_READ):
            results = await self._read(*(count_range(*each) for each in batch))
            counts += (each.count for each in results)
            self._is_counting |= any(each.more for each in results)
        return counts

    async def _read(self, *ranges: Range) -> Sequence[RangeResult]:
        return await read(self._engine, *ranges, stale=self._is_stale)


def _text(item: KeyValue) -> str:
    return item.key.decode(errors="replace")
