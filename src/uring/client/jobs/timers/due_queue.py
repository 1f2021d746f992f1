"""Tracks the timers without a key that are due next, and decides the order of their claims."""

from __future__ import annotations

from bisect import bisect, insort
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import TYPE_CHECKING, NamedTuple
from zlib import crc32

from attrs import define, field

from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.results import Page
from uring.client.values import Value, from_json, key_from_json
from uring.client.watches.watch import Change, watch
from uring.core.recipes.due_times import is_known_zone
from uring.core.recipes.retry_and_crash_rules import SUSPECT_CRASHES
from uring.core.recipes.timers import Entry, Keys
from uring.errors import UringError
from uring.utils.runtime.base import Condition, Runtime

if TYPE_CHECKING:
    from uring.client.context import Context

PAGE = 500
"""How many index keys are read per request.  A worker caches up to twice as many."""
STAND_IN_MS = 100
"""How long a stand-in waits for a worker that has a free place to claim its own timer."""
STALLED_MS = 1000
"""A share in which nobody has claimed a due timer for this long is open to all workers."""
STEP_BACK_MS_MAX = 2000


class Due(NamedTuple):
    """An entry in the index of due times."""

    key: str
    revision: int
    time: int
    name: str
    entry: Entry
    concurrency_key: str | None = None
    slot: int = 0
    """The slot that the worker has chosen for a timer with a key."""


class ZoneCheck:
    """Leaves the timers in time zones that this process does not know to other workers."""

    def __init__(self, runtime: Runtime) -> None:
        self._log = runtime.log
        self._reported: set[str] = set()

    def allows(self, entry: Entry) -> bool:
        zone = entry.zone
        if not zone or is_known_zone(zone):
            return True
        if zone not in self._reported:
            self._reported.add(zone)
            self._log.error(
                "this worker leaves the timers in the time zone {zone!r} to other workers, "
                "because it does not know the zone; upgrade the tzdata package and restart the "
                "worker",
                zone=zone,
            )
        return False


def step_back_until(asked: int, now: int) -> int:
    """Return until when a worker leaves other shares alone, after a conflict in one of them."""
    return now + min(4 * (now - asked), STEP_BACK_MS_MAX)


@define(eq=False)
class _Share:
    """The timers that one worker prefers, by the hash of their names."""

    keys: list[str] = field(factory=list)
    """The sorted keys of the entries that this worker has not taken."""
    is_full: bool = False
    """Whether its worker has no free place."""
    moved_at: int | None = None
    """When another process last removed an entry; None if that has just happened."""


class DueQueue:
    """A cache of the earliest entries in the index of due times.

    Any worker can claim any timer, but each conflict makes a whole transaction fail.  So each
    worker prefers its own share of the timers.  ``on_news`` is called when timers are added.
    """

    def __init__(
        self, context: Context, keys: Keys, zones: ZoneCheck, on_news: Callable[[], None]
    ) -> None:
        self.next_turn: int | None = None
        """If :meth:`take` has returned None, the time at which it may return a timer."""
        self._context = context
        self._runtime = context.runtime
        self._keys = keys
        self._on_news = on_news
        self._known: dict[str, Due] = {}
        self._crashed: set[str] = set()
        """The known keys of timers that keep crashing.  These start one at a time, so they must
        not count towards the window, or they would hide the timers behind them."""
        self._zones = zones
        self._last: str | None = ""
        """All keys up to this one are known; None if all keys are."""
        self._cursor: str | None = None
        self._during_read: list[Change] | None = None
        self._shares = [_Share()]
        self._rank = 0
        self._stepped_back = 0
        self._changed = Condition(self._runtime)

    # -- choosing the next timer -----------------------------------------------------------------

    def take(self, now: int) -> Due | None:
        """Return the timer to claim next.  Pass it to :meth:`put_back` or :meth:`forget` later.

        This is the oldest due timer of the worker's own share and of the stalled ones.  If there is
        none, the worker stands in for those before it, up to the first that has a free place.
        """
        self.next_turn = None
        oldest = self._shares[self._rank].keys
        if not oldest or not self._has_come(self._known[oldest[0]].time, now):
            oldest = []
        spare: tuple[list[str], int] | None = None
        closer = 0  # the workers with a free place that are between a share's owner and this one
        for distance in range(1, len(self._shares)):
            share = self._shares[self._rank - distance]
            if share.keys:
                if self._is_stalled(share, closer, now):
                    oldest = min(oldest or share.keys, share.keys, key=itemgetter(0))
                elif not (closer or oldest or spare):
                    spare = self._spare_entry(share, now)
            closer += not share.is_full
        keys, place = (oldest, 0) if oldest or spare is None else spare
        return self._known[keys.pop(place)] if keys else None

    def _is_stalled(self, share: _Share, closer: int, now: int) -> bool:
        if share.moved_at is None:
            share.moved_at = now
        since = max(self._known[share.keys[0]].time, min(share.moved_at, now))
        return self._has_come(
            max(since + STALLED_MS + closer * STAND_IN_MS, self._stepped_back), now
        )

    def _spare_entry(self, share: _Share, now: int) -> tuple[list[str], int] | None:
        """Choose a timer that the share's worker is not about to claim."""
        delay = 0 if share.is_full else STAND_IN_MS
        first = self._known[share.keys[0]].time
        if not self._has_come(max(first + delay, self._stepped_back), now):
            return None
        if now - (share.moved_at or now) >= STALLED_MS:
            return share.keys, 0
        # Its worker is busy with the oldest ones.
        return share.keys, bisect(share.keys, self._keys.due_before(now - delay + 1)) - 1

    def _has_come(self, time: int, now: int) -> bool:
        if time > now and (self.next_turn is None or time < self.next_turn):
            self.next_turn = time
        return time <= now

    def put_back(self, due: Due) -> None:
        if self.has(due):
            keys = self._share_of(due.name).keys
            if (place := bisect(keys, due.key)) == 0 or keys[place - 1] != due.key:
                keys.insert(place, due.key)

    def forget(self, due: Due) -> None:
        if self.has(due):
            self._remove(due.key)

    def lose(self, due: Due, asked: int, now: int) -> None:
        """Forget a timer whose claim, sent at the time ``asked``, has met a conflict.

        If it belongs to another worker's share, that worker is probably just running late, so this
        one leaves other shares alone for a few round trips.
        """
        self.forget(due)
        if self._share_of(due.name) is not self._shares[self._rank] and now > self._stepped_back:
            self._stepped_back = step_back_until(asked, now)

    def restore(self, due: Due) -> None:
        """Undo :meth:`lose` for an entry that still exists."""
        if due.key not in self._known and (self._last is None or due.key <= self._last):
            self._insert(due)

    def share(self, rank: int, are_full: Sequence[bool]) -> None:
        """Say which worker this is, and for each worker whether it has no free place."""
        self._rank = rank
        if len(are_full) != len(self._shares):
            waiting = sorted(key for share in self._shares for key in share.keys)
            self._shares = [_Share() for _ in are_full]
            for key in waiting:
                self._share_of(self._known[key].name).keys.append(key)
        for share, is_full in zip(self._shares, are_full, strict=True):
            share.is_full = is_full

    def _share_of(self, name: str) -> _Share:
        """Workers of all releases divide the timers by this rule."""
        if len(self._shares) == 1:
            return self._shares[0]
        return self._shares[crc32(name.encode(errors="replace")) % len(self._shares)]

    def has(self, due: Due) -> bool:
        known = self._known.get(due.key)
        return known is not None and known.revision == due.revision

    # -- following -------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Keep the cache up to date until cancelled, or until a node rejects the watch."""
        while True:
            self._keep_until("")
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
        self._cursor = page.cursor
        self._last = page.items[-1].key if page.cursor else None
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
        known = self._known.get(key)
        entry = Entry.decode(value)
        if known is not None:
            if known.revision >= revision:
                return
            self._remove(key)
        if entry is None or not self._zones.allows(entry):
            return
        try:
            time, name = self._keys.parse_due(key)
        except InvalidValue:  # somebody has stored something else
            return
        self._insert(Due(key, revision, time, name, entry))

    def _insert(self, due: Due) -> None:
        self._known[due.key] = due
        insort(self._share_of(due.name).keys, due.key)
        if due.entry.crashes >= SUSPECT_CRASHES:
            self._crashed.add(due.key)

    def _remove(self, key: str) -> None:
        if (due := self._known.pop(key, None)) is None:
            return
        self._crashed.discard(key)
        share = self._share_of(due.name)
        place = bisect(share.keys, key)
        if place and share.keys[place - 1] == key:  # otherwise, this worker has taken it
            del share.keys[place - 1]
            share.moved_at = None
        if self._needs_more():
            self._changed.notify()

    def _shrink(self) -> None:
        if self._size > 2 * PAGE and self._during_read is None:
            self._keep_until(sorted(self._known.keys() - self._crashed)[PAGE - 1])

    def _keep_until(self, last: str) -> None:
        """Forget the entries after ``last``.  The next read then begins at the first key."""
        self._known = {key: due for key, due in self._known.items() if key <= last}
        self._crashed &= self._known.keys()
        for share in self._shares:
            del share.keys[bisect(share.keys, last) :]
        self._last = last
        self._cursor = None
