"""Caches the timers that have a concurrency key, in one Backlog for each key that has work.

These timers have two indexes.  The *index by time* is ordered by 10-second period and then by
concurrency key.  The *index by key* is ordered by concurrency key and then by time.

A scan of the index by time finds the keys whose timers are due soon, and a watch reports all later
changes.  Timers in the distant future take no memory.  If a key has a large backlog, only its first
timers are cached.  The scan skips the rest, which are read from the index by key as the backlog
shrinks.

The scan by time must still visit each period of a backlog, and a backlog that has grown for hours
spans thousands of periods.  So while that scan is behind, a second scan reads the index by key.
The second scan skips a backlog of any age in one step, but has to visit keys that have only future
timers.  The worker has caught up as soon as either scan finishes.
"""

from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from itertools import islice
from operator import attrgetter
from typing import NamedTuple

from uring.client.calls.keys import read_pages
from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, InvalidValue
from uring.client.jobs.lifecycle import LOOK_SECONDS
from uring.client.jobs.session import JobSession
from uring.client.jobs.timers.queues.backlog import Backlog
from uring.client.jobs.timers.queues.due_queue import Due
from uring.client.jobs.timers.queues.unusable_timers import UnusableTimers
from uring.client.results import Item, Page, cursor_after
from uring.client.watches.recipe_watch import Raises, RecipeWatch
from uring.client.watches.watch import Change
from uring.core.recipes.jobs.due_times import TIME_MAX
from uring.core.recipes.jobs.keyed_timers import PERIOD_MS, KeyedIndex, Position
from uring.core.recipes.values import Value, from_json, key_from_json
from uring.errors import UringError
from uring.utils.runtime.base import Condition

SCAN_PAGE = 500
KEY_PAGE = 32
"""How many timers of one key are read at a time.  A worker caches up to twice as many."""
READS_MAX = 16
"""The maximum number of concurrency keys whose backlogs are read at the same time."""
UNPACKED_MAX = 2000
"""With more backlogs than this, those that only wait are packed to save memory."""
LOOKAHEAD_MS = 2000
"""How many milliseconds before its start a period of the index by time is scanned."""


class _Event(NamedTuple):
    """The latest change to an index entry.  ``value`` is None if the entry was deleted."""

    position: Position
    value: Value | None
    revision: int


class _KeyScan(NamedTuple):
    """The progress of a scan of the index by key, which covers timers due before ``horizon``."""

    horizon: int
    cursor: str | None = None


class Backlogs:
    """The Backlog of each concurrency key, kept up to date by index scans and a watch.

    ``on_change(backlog, has_started)`` is called for each changed backlog.  ``has_started`` is True
    if another worker has started one of the backlog's timers.  ``on_news()`` is called after all
    changes from one transaction or read have been applied.
    """

    def __init__(
        self,
        context: Context,
        session: JobSession,
        index: KeyedIndex,
        unusable: UnusableTimers,
        on_change: Callable[[Backlog, bool], None],
        on_news: Callable[[], None],
    ) -> None:
        self.by_key: dict[str, Backlog] = {}
        self.is_behind = True
        """Whether the index scan is still catching up, and so may find more due timers."""
        self.may_pack = False
        """Whether to trade CPU time for memory, which pays off if timers wait for a long time."""
        self._context = context
        self._runtime = context.runtime
        self._session = session
        self._index = index
        self._unusable = unusable
        self._on_change = on_change
        self._on_news = on_news
        self._revision = 0
        self._horizon = 0
        """The time from which timers are too far in the future to cache; a period boundary."""
        self._scanned = 0
        """The start of the earliest index period that may contain timers not yet scanned."""
        self._cursor: str | None = None
        self._key_scan: _KeyScan | None = None
        self._touched: dict[Backlog, bool] = {}
        self._unread: dict[Backlog, None] = {}
        self._during_read: dict[str, _Event] | None = None
        self._changed = Condition(self._runtime)

    def first_of(self, backlog: Backlog) -> Due | None:
        """Return the backlog's next timer, or None if it is empty or may lack an earlier timer."""
        due = backlog.first
        return due if due is not None and due.time < self._complete_until(backlog) else None

    def _complete_until(self, backlog: Backlog) -> int:
        return max(self._scanned, backlog.complete_until)

    def correct(self, due: Due, slot: Item | None) -> None:
        """Make a key's backlog be read again after the claim of ``due`` has failed.

        The conflict shows that the watch is lagging.  ``slot`` is the slot's key as the claim found
        it.
        """
        backlog = self.by_key.get(str(due.concurrency_key))
        if backlog is None or not backlog.has(due):
            return
        if slot is not None and slot.revision > self._revision:
            backlog.slots.add(due.slot)
        backlog.remove(due.key)
        backlog.keep_until("")
        self.review(backlog)

    def review(self, backlog: Backlog, has_started: bool = False) -> None:
        """Report a changed backlog.  Forget it if it is idle, or read more entries if needed."""
        if backlog.is_idle and not self.is_behind:
            self.by_key.pop(backlog.key, None)
        self._on_change(backlog, has_started)
        if self._needs_read(backlog):
            self._unread[backlog] = None
            self._runtime.call_soon(self.wake)
        self.rest(backlog)

    def rest(self, backlog: Backlog) -> None:
        """Note that ``backlog`` may not be used for a long time."""
        if self.may_pack and len(self.by_key) > UNPACKED_MAX:
            backlog.pack()

    def wake(self) -> None:
        self._changed.notify()

    def _needs_read(self, backlog: Backlog) -> bool:
        if backlog.last is not None and backlog.has_fewer_than(KEY_PAGE // 2):
            return True
        return backlog.first is not None and self.first_of(backlog) is None

    def _touch(self, key: str) -> Backlog:
        backlog = self.by_key.get(key)
        if backlog is None:
            backlog = Backlog(key)
            self.by_key[key] = backlog
        self._touched.setdefault(backlog, False)
        return backlog

    def _publish(self) -> None:
        touched = self._touched
        self._touched = {}
        for backlog, has_started in touched.items():
            self.review(backlog, has_started)
        self._on_news()

    # -- the watch -------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Keep the backlogs up to date until cancelled, or until the watch raises a refusal."""
        raises: Raises = "at_start"
        while True:
            while not await self._session.tried(self._start_over()):
                pass
            reading = self._runtime.spawn(self._keep_reading())
            try:
                await self._watch(raises)
            finally:
                reading.cancel()
            raises = "if_locked_out"

    async def _start_over(self) -> None:
        forgotten = list(self.by_key.values())
        self.by_key.clear()
        self._touched.clear()
        self._unread.clear()
        self._unusable.forget_index(self._index.due)
        self._scanned = 0
        self._cursor = None
        self._key_scan = None
        self.is_behind = True
        for backlog in forgotten:
            self._on_change(Backlog(backlog.key), False)
        revision = 0
        async for page in read_pages(self._context.calls, self._index.slot):
            revision = revision or page.revision
            for item in page.items:
                self._change_slot(item.key, is_taken=True)
        self._revision = revision
        self._touched.clear()  # runs that were already in progress do not count in any round

    async def _watch(self, raises: Raises) -> None:
        transaction: list[Change] = []
        start = self._revision + 1
        async with RecipeWatch(self._context, self._index.prefix, start, raises=raises) as changes:
            async for news in changes:
                if not isinstance(news, Change):
                    # The change history was compacted.  Start over instead of loading the watch's
                    # snapshot, which would contain every timer.
                    return
                transaction.append(news)
                if changes.next != news.revision:
                    self._apply(transaction, news.revision)
                    transaction = []

    def _apply(self, transaction: Sequence[Change], revision: int) -> None:
        """Apply the changes that the watch has reported for one transaction.

        Slot changes are applied before index entries.  Removing an entry forgets which slot this
        worker chose for it, so our own claim would then look like another worker's.
        """
        self._revision = revision
        self._move_horizon()
        entries: dict[str, Value | None] = {}
        for change in transaction:
            ((kind, body),) = change.event.items()
            if kind not in ("Put", "Cas", "Delete"):
                continue
            key = key_from_json(body["key"])
            if key.startswith(self._index.slot):
                self._change_slot(key, is_taken=kind != "Delete")
            else:
                entries[key] = None if kind == "Delete" else from_json(body["new"])
        scanned = self._scanned
        for key, value in entries.items():
            if position := self._parse(key):
                event = _Event(position, value, revision)
                if self._during_read is not None:
                    self._during_read[key] = event
                self._change_entry(key, event)
        self._publish()
        if self._scanned < scanned:
            self.wake()

    def _change_slot(self, key: str, is_taken: bool) -> None:
        with suppress(InvalidValue):  # ignore a malformed key
            concurrency_key, number = self._index.parse_slot(key)
            backlog = self._touch(concurrency_key)
            backlog.slots_changed_at = self._runtime.seconds()
            if is_taken:
                backlog.slots.add(number)
                self._touched[backlog] |= number not in backlog.taken.values()
            else:
                backlog.slots.discard(number)

    def _parse(self, key: str) -> Position | None:
        try:
            return self._index.parse_entry(key)
        except InvalidValue:
            return None

    def _change_entry(self, key: str, event: _Event) -> None:
        concurrency_key, time, name = event.position
        backlog = self.by_key.get(concurrency_key)
        known = backlog.known.get(key) if backlog else None
        if known is not None:
            if known.revision >= event.revision:  # a read has already seen this change
                return
            self._touch(concurrency_key).remove(key)
        if event.value is None:
            self._unusable.forget(key)
            return
        if time >= self._horizon:
            self._scanned = min(self._scanned, time - time % PERIOD_MS)
        elif backlog is None or backlog.last is None or key <= backlog.last:
            entry = self._unusable.read_entry(key, event.value, time, name)
            if entry is not None:
                backlog = self._touch(concurrency_key)
                backlog.add(Due(key, event.revision, time, name, entry, concurrency_key))
                backlog.shrink(KEY_PAGE)

    # -- the reads -------------------------------------------------------------------------------

    def _move_horizon(self) -> int:
        """Extend the horizon to cover the timers that are due soon, and return the current time."""
        now = self._session.clock.now_ms()
        soon = now + LOOKAHEAD_MS
        self._horizon = max(self._horizon, soon - soon % PERIOD_MS + PERIOD_MS)
        return now

    async def _keep_reading(self) -> None:
        while True:
            now = self._move_horizon()
            self._set_behind(self._scanned <= now)
            if self._scanned < self._horizon or self._unread:
                try:
                    await self._read()
                except UringError:  # retry; the watch gets any permanent error too, and reports it
                    await self._runtime.sleep(RETRY_SECONDS)
            else:
                delay = (self._scanned - LOOKAHEAD_MS - now) / 1000
                await self._changed.wait(min(delay, LOOK_SECONDS))

    def _set_behind(self, is_behind: bool) -> None:
        if is_behind != self.is_behind:
            self.is_behind = is_behind
            self._key_scan = None
            self._touched = dict.fromkeys(self.by_key.values(), False)
            self._publish()

    async def _read(self) -> None:
        """Read the next page of each active scan, and of some backlogs that need more entries.

        Changes that the watch reports during the reads are applied again afterwards, because the
        pages may be older than those changes.
        """
        backlogs = list(islice(self._unread, READS_MAX))
        for backlog in backlogs:
            del self._unread[backlog]
        reads = [self._read_key(each) for each in backlogs if self._needs_read(each)]
        if self._scanned < self._horizon:
            reads.append(self._read_by_time())
        if self.is_behind and self._cursor is not None:
            reads.append(self._read_by_key(self._key_scan or _KeyScan(self._horizon)))
        events: dict[str, _Event] = {}
        self._during_read = events
        tasks = [self._runtime.start(each) for each in reads]
        try:
            add_pages = [await task.join() for task in tasks]
        except UringError:
            self._unread |= dict.fromkeys(backlogs)
            raise
        finally:
            if self._during_read is events:
                self._during_read = None
            for task in tasks:
                task.cancel()
        for add_page in add_pages:
            add_page()
        for key, event in events.items():
            self._change_entry(key, event)
        self._publish()

    async def _read_key(self, backlog: Backlog) -> Callable[[], None]:
        last = backlog.last
        cursor = None
        if last and last < self._index.due_before(backlog.key, self._complete_until(backlog)):
            cursor = cursor_after(last)
        page = await self._context.calls.page(self._index.due_of(backlog.key), cursor, KEY_PAGE)
        return partial(self._add_key_page, backlog, last, page)

    def _add_key_page(self, backlog: Backlog, last: str | None, page: Page) -> None:
        if self.by_key.get(backlog.key) is not backlog:
            return
        self._touch(backlog.key)
        # Discard the page if the cached range changed during the read, since it could leave a gap.
        if backlog.last == last:
            self._add_entries(backlog, page.items, has_more=page.cursor is not None)

    def _add_entries(self, backlog: Backlog, items: Sequence[Item], has_more: bool) -> None:
        """Add ``items``, read from the index by key, to ``backlog``.

        The items must follow the backlog's cached entries without a gap.
        """
        if has_more and items[-1].key < self._index.due_before(backlog.key, self._horizon):
            backlog.keep_until(items[-1].key)
        else:
            backlog.last = None
        backlog.complete_until = self._horizon
        for item in items:
            if position := self._parse(item.key):
                self._change_entry(item.key, _Event(position, item.value, item.revision))

    async def _read_by_key(self, scan: _KeyScan) -> Callable[[], None]:
        page = await self._context.calls.page(self._index.due, scan.cursor, SCAN_PAGE)
        return partial(self._add_key_scan_page, scan, page)

    def _add_key_scan_page(self, scan: _KeyScan, page: Page) -> None:
        """Cache the first timers of each concurrency key in a page of the index by key.

        If the page ends within a key's timers, the cursor skips the rest of them.  Each page
        therefore starts with the earliest timer of a new key.
        """
        cursor = page.cursor
        start = 0
        while start < len(page.items):
            if (first := self._parse(page.items[start].key)) is None:
                start += 1
                continue
            end_key = self._index.due_end(first.concurrency_key)
            end = bisect_left(page.items, end_key, start, key=attrgetter("key"))
            is_cut_off = page.cursor is not None and end == len(page.items)
            if is_cut_off:
                cursor = cursor_after(end_key)
            if first.time < self._horizon:
                items = page.items[start : min(end, start + KEY_PAGE)]
                has_more = is_cut_off or start + KEY_PAGE < end
                self._add_entries(self._touch(first.concurrency_key), items, has_more)
            start = end
        self._key_scan = None if cursor is None else scan._replace(cursor=cursor)
        if cursor is None and self._scanned < scan.horizon:
            self._scanned = scan.horizon
            self._cursor = None

    async def _read_by_time(self) -> Callable[[], None]:
        index = self._index
        cursor = self._cursor or cursor_after(index.period_of(self._scanned))
        page = await self._context.calls.page(index.by_time, cursor, SCAN_PAGE)
        return partial(self._add_scan_page, page)

    def _add_scan_page(self, page: Page) -> None:
        self._cursor = page.cursor
        position = None
        for item in page.items:
            if (position := self._parse(item.key)) is None:
                continue
            self._scanned = position.time - position.time % PERIOD_MS
            if position.time >= self._horizon:
                self._cursor = None
                return
            key = self._index.due_key(position)
            self._change_entry(key, _Event(position, item.value, item.revision))
            backlog = self._touch(position.concurrency_key)
            backlog.complete_until = max(backlog.complete_until, position.time + 1)
        if page.cursor is None:
            self._scanned = TIME_MAX + PERIOD_MS
        elif position is not None and backlog.last is not None and key > backlog.last:
            self._cursor = cursor_after(self._index.group_end(position))
