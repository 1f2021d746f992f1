"""Paginated search of a set's timers by name, concurrency key and state.

Each request scans a limited number of keys.  A page can therefore contain fewer timers than
requested, or none, and still have a cursor to continue from.
"""

import time
from collections.abc import Iterator
from contextlib import suppress
from typing import Annotated, Any, Literal

from attrs import frozen
from msgspec import Meta
from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import compute, read
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.limits import KEY_BYTES_MAX
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.core.recipes.jobs.keyed_timers import CONCURRENCY_KEY_BYTES_MAX, PERIOD_MS
from uring.core.recipes.jobs.schedules.views import OVERDUE_SECONDS
from uring.core.recipes.jobs.timer_filters import TIMER_STATES, TimerFilter, TimerSearch
from uring.core.recipes.jobs.timer_history import History
from uring.core.recipes.jobs.timer_limits import PublishedLimits
from uring.core.recipes.jobs.timer_status import GIVEN_UP
from uring.core.recipes.jobs.timers import NAME_BYTES_MAX, TimerKeys
from uring.request_handlers.arguments import PAGE_BYTES, Arguments, Outcome, ReadingTask
from uring.request_handlers.timers.keyed_counts import FEW_KEYS, read_limits
from uring.request_handlers.timers.reads import final_state, summary
from uring.request_handlers.timers.store import EngineStore, cursor_for, name_in_cursor
from uring.request_handlers.timers.stored_timers import read_timers
from uring.request_handlers.timers.unknown_sets import set_warning

PAGE_TIMERS_MAX = 200
SCANNED_MAX = 5000
"""The maximum number of keys that one request reads from each index."""

type NamePart = Annotated[str, Meta(max_length=NAME_BYTES_MAX)]
type ConcurrencyKey = Annotated[str, Meta(min_length=1, max_length=CONCURRENCY_KEY_BYTES_MAX)]
type Cursor = Annotated[str, Meta(pattern="^(?:[0-9a-f]{2})*$", max_length=2 * KEY_BYTES_MAX)]
"""A pagination cursor: the last key scanned, without its index prefix, in hexadecimal."""
type StateFilter = Literal[
    "all",
    "waiting",
    "late",
    "limited",
    "running",
    "failed",
    "succeeded",
    "cancelled",
    "paused",
    "retrying",
    "given_up",
    "due",
]

_FINISHED = ("succeeded", "cancelled")
_HELD_BACK = ("limited", "paused")
_BEHIND = ("late", *_HELD_BACK)
_STATES = {
    "waiting": ("waiting", "retrying", "late", "limited"),
    "late": ("late",),
    "limited": ("limited",),
    "running": ("running", "interrupted"),
    "succeeded": ("succeeded",),
    "cancelled": ("cancelled",),
}
"""Maps each search filter to the timer states it matches.  Other filters ignore the state."""


class Search(Arguments, frozen=True):
    prefix: NamePart = ""
    contains: NamePart = ""
    state: StateFilter = "all"
    cursor: Cursor = ""
    limit: Annotated[int, Meta(ge=1, le=PAGE_TIMERS_MAX)] = 50
    concurrency_key: ConcurrencyKey | None = None


class ListTimers(ReadingTask, frozen=True):
    name: str
    search: Search

    async def run(self, engine: Engine, is_stale: bool = False) -> Outcome:
        keys = TimerKeys(self.name)
        now = int(time.time() * 1000)
        limits = await read_limits(engine, keys, is_stale)
        search = self.search
        state = next((each for each in TIMER_STATES if each == search.state), None)
        wanted = TimerFilter(search.prefix, search.concurrency_key, state, now)
        if wanted.depends_on_record:
            finder = TimerSearch(EngineStore(engine, is_stale), keys, wanted)
            page = await finder.page(name_in_cursor(search.cursor), search.limit)
            names = [name for name in page.timers if search.contains in name]
            cursor = cursor_for(page.cursor)
        else:
            names, cursor = await find_names(engine, keys, search, limits, is_stale)
        stored = await read_timers(engine, keys, names, is_stale)
        if wanted.depends_on_record:  # a timer may have changed since the search
            stored = [each for each in stored if each.timer and wanted.matches_stored(each.timer)]
        views = filter(None, (summary(each, limits, now) for each in stored))
        timers = [each for each in views if _passes(search, each)]
        warning = {} if names else await set_warning(engine, self.name, is_stale)
        return 200, {"timers": timers, "cursor": cursor, **warning}, None


def _passes(search: Search, timer: dict[str, Any]) -> bool:
    """Return whether ``timer``, a result of :func:`summary`, is in the state of the search."""
    state = search.state
    if state == "failed" and search.concurrency_key:  # otherwise, the index has decided
        return timer["error"] is not None
    # Like the set's count, include retries whose status is late, limited, paused or running.
    if state == "retrying":
        return bool(timer["error"] and timer["attempts"]) and timer["status"] != GIVEN_UP
    if state == "paused":
        return bool(timer["status"] == "paused")
    return state not in _STATES or timer["state"] in _STATES[state]


async def find_names(
    engine: Engine,
    keys: TimerKeys,
    search: Search,
    limits: PublishedLimits | None = None,
    is_stale: bool = False,
) -> tuple[list[str], str | None]:
    """Return the next page of candidate timer names, and the cursor to continue from.

    ``limits`` is required when searching for late, limited or paused timers.
    """
    scan = _Scan(keys, search, limits, int(time.time() * 1000))
    ranges = {index: each for index in scan.indexes if (each := scan.range(index)).key < each.end}
    results = await read(engine, *ranges.values(), stale=is_stale) if ranges else ()
    pages = dict(zip(ranges, results, strict=True))
    is_large = sum(len(each.items) for each in results) > FEW_KEYS
    return await compute(engine, lambda: scan.select(pages), is_large)


@frozen
class _Scan:
    """Chooses the indexes for a search, and extracts matching timer names from them.

    A search may read two due-time indexes: one for timers with a concurrency key, and one for those
    without.  One cursor serves for both, because all their keys start with a time.
    """

    keys: TimerKeys
    search: Search
    limits: PublishedLimits | None
    now: int

    @property
    def indexes(self) -> list[str]:
        keys = self.keys
        return {
            "all": [keys.timer, keys.history],
            "waiting": [keys.timer] if self.search.prefix else [keys.due, keys.keyed.by_time],
            "late": self._indexes_behind,
            "limited": self._indexes_behind,
            "paused": self._indexes_behind,
            "running": [keys.run],
            "retrying": [keys.failed],
            "failed": [keys.failed],
            "succeeded": [keys.history],
            "cancelled": [keys.history],
        }[self.search.state]

    @property
    def _indexes_behind(self) -> list[str]:
        """The due-time indexes to search for late, limited or paused timers."""
        limits = self.limits
        if limits is None or limits.is_paused != (self.search.state == "paused"):
            return []
        if self.search.state in _HELD_BACK:
            has_keyed = limits.limits_all_keys or bool(limits.saturated)
        else:
            has_keyed = not limits.limits_all_keys or bool(limits.unlimited)
        indexes = {self.keys.due: self._suits(None), self.keys.keyed.by_time: has_keyed}
        return [index for index, is_needed in indexes.items() if is_needed]

    def _suits(self, concurrency_key: str | None) -> bool:
        """Return whether a due timer with this concurrency key can be in the requested state."""
        if self.limits is None or self.search.state not in _BEHIND:
            return True
        return self.limits.hold_back(concurrency_key) == (self.search.state in _HELD_BACK)

    @property
    def _before(self) -> int:
        """The cutoff time, in milliseconds: only timers due before it can match the search."""
        return (
            self.now + 1 if self.search.state in _HELD_BACK else self.now - OVERDUE_SECONDS * 1000
        )

    def range(self, index: str) -> Range:
        search = self.search
        keyed = self.keys.keyed
        is_keyed = index == keyed.by_time
        by_time = is_keyed or index == self.keys.due
        query = prefix_range(index if by_time else index + search.prefix)
        if search.cursor:
            start = CLIENT + index.encode() + bytes.fromhex(search.cursor) + b"\0"
            query = replace(query, key=max(query.key, start))
        if search.state in _BEHIND:
            before = self._before
            end = keyed.period_of(before + PERIOD_MS) if is_keyed else self.keys.due_before(before)
            query = replace(query, end=CLIENT + end.encode())
        if search.state in _FINISHED:
            return replace(query, limit=SCANNED_MAX, size=PAGE_BYTES)
        skips_keys = (
            search.contains or (by_time and search.prefix) or (is_keyed and search.state in _BEHIND)
        )
        return replace(query, limit=SCANNED_MAX if skips_keys else search.limit, keys_only=True)

    def select(self, pages: dict[str, RangeResult]) -> tuple[list[str], str | None]:
        # If some indexes have more pages, return matches only up to the earliest page end.  A later
        # match from another index would move the cursor past keys that have not been read yet.
        ends = (_position(index, it.items[-1]) for index, it in pages.items() if it.more)
        end = min(ends, default=None)
        matches = sorted({each for index, it in pages.items() for each in self._matches(index, it)})
        matches = [each for each in matches if end is None or each[0] <= end]
        if len(matches) > self.search.limit:
            del matches[self.search.limit :]
            end = matches[-1][0]
        # Remove duplicate names.  An outdated index entry can make a timer appear twice.
        names = dict.fromkeys(name for _, name in matches)
        return list(names), None if end is None else end.hex()

    def _matches(self, index: str, page: RangeResult) -> Iterator[tuple[bytes, str]]:
        search = self.search
        for item in page.items:
            with suppress(ValueError):  # Skip keys that uring did not write.
                if (name := self._name(index, item.key.decode())) is None:
                    continue
                if name.startswith(search.prefix) and search.contains in name and self._ended(item):
                    yield _position(index, item), name

    def _name(self, index: str, key: str) -> str | None:
        """Return the timer name in an index key, or None if the key already rules out a match."""
        if index == self.keys.due:
            return self.keys.parse_due(key)[1]
        if index != self.keys.keyed.by_time:
            return key.removeprefix(index)
        position = self.keys.keyed.parse_entry(key)
        if self.search.state in _BEHIND and position.time >= self._before:
            return None
        return position.name if self._suits(position.concurrency_key) else None

    def _ended(self, history: KeyValue) -> bool:
        """Return whether the timer ended in the state that the search asks for.

        This check applies only to searches for "succeeded" or "cancelled" timers.  For any other
        search, return True.
        """
        state = self.search.state
        return state not in _FINISHED or state == final_state(
            (History.of(history) or History()).events
        )


def _position(index: str, item: KeyValue) -> bytes:
    return item.key[len(index.encode()) :]
