"""Tracks the timers that are due next, and decides the order in which a worker claims them."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from heapq import heapify, heappop, heappush
from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.results import Page
from uring.client.values import Value, from_json, key_from_json
from uring.client.watches.watch import Change, watch
from uring.errors import UringError
from uring.recipes.due_times import is_known_zone
from uring.recipes.retry_and_crash_rules import SUSPECT_CRASHES
from uring.recipes.timers import Entry, Keys
from uring.runtime.base import Condition

if TYPE_CHECKING:
    from uring.client.context import Context

PAGE = 500
"""How many index keys are read per request.  A worker caches up to twice as many."""
STAND_IN_MS, STAND_IN_SPREAD_MS = 100, 300
"""How long a worker waits before claiming a timer that belongs to another worker's share.  Each
worker adds a delay of up to ``STAND_IN_SPREAD_MS``, so that they do not all try at once.
"""
STEP_BACK_MS_MAX = 2000


class Due(NamedTuple):
    """An entry in the index of due times.  ``turn`` is when this worker may try to claim it."""

    turn: int
    key: str
    revision: int
    time: int
    name: str
    entry: Entry


class DueQueue:
    """A cache of the earliest entries in the index of due times.

    ``on_news`` is called whenever the next timer to run may have changed.
    """

    def __init__(self, context: Context, keys: Keys, on_news: Callable[[], None]) -> None:
        self._context, self._runtime = context, context.runtime
        self._keys, self._on_news = keys, on_news
        self._known: dict[str, Due] = {}
        self._crashed: set[str] = set()
        """The known keys of timers that keep crashing.  These start one at a time, so they must
        not count towards the window, or they would hide the timers behind them."""
        self._unknown_zones: set[str] = set()
        self._queue: list[Due] = []
        """A heap of the keys that were not taken.  Some may no longer be known."""
        self._last: str | None = ""
        """All keys up to this one are known; None if all keys are."""
        self._cursor: str | None = None
        self._during_read: list[Change] | None = None
        self._rank, self._workers, self._seed = 0, 1, 0
        self._stepped_back = 0
        self._changed = Condition(self._runtime)

    # -- taking ----------------------------------------------------------------------------------

    def peek(self) -> Due | None:
        while self._queue and not self._is_known(self._queue[0]):
            heappop(self._queue)
        return self._queue[0] if self._queue else None

    def take(self) -> Due:
        """Remove and return the entry from :meth:`peek`.

        Pass the entry to :meth:`put_back` or :meth:`forget` afterwards.
        """
        return heappop(self._queue)

    def put_back(self, due: Due) -> None:
        heappush(self._queue, due)

    def forget(self, due: Due) -> None:
        if self._is_known(due):
            self._remove(due.key)

    def share(self, rank: int, workers: int, seed: int) -> None:
        """Split the timers into ``workers`` shares, and make this worker prefer share ``rank``.

        The shares only make conflicts between workers less likely.  Any worker can still claim any
        timer.
        """
        self._rank, self._workers, self._seed = rank, workers, seed
        self._reorder()

    def step_back(self, taken: Due, asked: int, now: int) -> None:
        """Back off after losing the race for a timer whose claim was sent at the time ``asked``.

        If the timer belongs to another worker's share, that worker is probably just running late.
        Each conflict makes both workers retry a whole transaction, so this worker leaves other
        shares alone for a few round trips.
        """
        if taken.turn > taken.time and now > self._stepped_back:
            self._stepped_back = now + min(4 * (now - asked), STEP_BACK_MS_MAX)
            self._reorder()

    def _reorder(self) -> None:
        self._queue = [it._replace(turn=self._turn(it.name, it.time)) for it in self._queue]
        heapify(self._queue)

    def _turn(self, name: str, time: int) -> int:
        encoded = name.encode(errors="replace")
        if crc32(encoded) % self._workers == self._rank:
            return time
        wait = STAND_IN_MS + crc32(encoded, self._seed) % STAND_IN_SPREAD_MS
        return max(time, self._stepped_back) + wait

    def _is_known(self, due: Due) -> bool:
        known = self._known.get(due.key)
        return known is not None and known.revision == due.revision

    # -- following -------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Keep the cache up to date until cancelled, or until a node rejects the watch."""
        while True:
            self._known, self._queue, self._last, self._cursor = {}, [], "", None
            self._crashed.clear()
            start = await self._read() + 1
            reading = self._runtime.start(self._read_when_few())
            try:
                async with watch(self._context, "kv", self._keys.due, start) as changes:
                    async for news in changes:
                        if not isinstance(news, Change):
                            break  # the history is gone, and a snapshot would have all timers
                        if self._during_read is not None:
                            self._during_read.append(news)
                        self._apply(news)
                        if changes.next != news.revision:  # the last change of its transaction
                            self._on_news()
            finally:
                reading.cancel()

    async def _read_when_few(self) -> None:
        while True:
            await self._changed.until(self._needs_more)
            try:
                await self._read()
            except UringError:  # the watch is refused as well, and reports it
                await self._runtime.sleep(RETRY_SECONDS)

    @property
    def _size(self) -> int:
        return len(self._known) - len(self._crashed)

    def _needs_more(self) -> bool:
        return self._last is not None and self._size < PAGE

    async def _read(self) -> int:
        """Add the next page, and return its revision."""
        while True:
            changes = self._during_read = []
            try:
                page = await self._context.calls.page(self._keys.due, self._cursor, PAGE)
            except UringError as error:
                if not is_transient(error):
                    raise
            else:
                self._add_page(page, changes)
                return page.revision
            finally:
                if self._during_read is changes:
                    self._during_read = None
            await self._runtime.sleep(RETRY_SECONDS)

    def _add_page(self, page: Page, changes: list[Change]) -> None:
        self._cursor, self._last = page.cursor, page.items[-1].key if page.cursor else None
        for item in page.items:
            self._add(item.key, item.value, item.revision)
        for each in changes:
            if each.revision > page.revision:
                self._apply(each)
        self._on_news()

    def _apply(self, change: Change) -> None:
        ((kind, body),) = change.event.items()
        if kind == "Delete":
            self._remove(key_from_json(body["key"]))
        elif kind in ("Put", "Cas"):
            key = key_from_json(body["key"])
            if self._last is None or key <= self._last:
                self._add(key, from_json(body["new"]), change.revision)
                self._shrink()

    def _add(self, key: str, value: Value, revision: int) -> None:
        known, entry = self._known.get(key), Entry.decode(value)
        if known is not None and known.revision >= revision:
            return
        self._remove(key)
        if entry is None or (entry.zone and not self._knows_zone(entry.zone)):
            return
        with suppress(InvalidValue):  # somebody has stored something else
            time, name = self._keys.parse_due(key)
            due = self._known[key] = Due(self._turn(name, time), key, revision, time, name, entry)
            heappush(self._queue, due)
            if entry.crashes >= SUSPECT_CRASHES:
                self._crashed.add(key)

    def _knows_zone(self, zone: str) -> bool:
        if is_known_zone(zone):
            return True
        if zone not in self._unknown_zones:
            self._unknown_zones.add(zone)
            self._runtime.log.error(
                "this worker leaves the timers in the time zone {zone!r} to other workers, "
                "because it does not know the zone; upgrade the tzdata package and restart the "
                "worker",
                zone=zone,
            )
        return False

    def _remove(self, key: str) -> None:
        self._crashed.discard(key)
        if self._known.pop(key, None) is not None and self._needs_more():
            self._changed.notify()

    def _shrink(self) -> None:
        has_too_many = self._size > 2 * PAGE and self._during_read is None
        if has_too_many:
            last = sorted(self._known.keys() - self._crashed)[PAGE - 1]
            self._known = {key: due for key, due in self._known.items() if key <= last}
            self._crashed &= self._known.keys()
            self._last, self._cursor = last, None  # the next read begins at the first key
        # A key that stayed in the queue would be there twice when it is read again.
        if has_too_many or len(self._queue) > 3 * PAGE + len(self._known):
            self._queue = sorted(filter(self._is_known, self._queue))
