"""Caches the next due timers that have no concurrency key, and chooses which one to claim.

Workers divide these timers into *shares* by a hash of their names, and each worker prefers its own
share.  A worker is *full* if it has no capacity for another job.
"""

from bisect import bisect, insort
from collections.abc import Callable, Sequence
from operator import itemgetter
from typing import NamedTuple
from zlib import crc32

from attrs import define, field

from uring.client.context import Context
from uring.client.errors import RETRY_SECONDS, InvalidValue, is_transient
from uring.client.jobs.timers.queues.unusable_timers import UnusableTimers
from uring.client.results import Page
from uring.client.watches.recipe_watch import Raises, RecipeWatch
from uring.client.watches.watch import Change
from uring.core.recipes.jobs.retry_and_crash_rules import SUSPECT_CRASHES
from uring.core.recipes.jobs.timer_status import is_late
from uring.core.recipes.jobs.timers import Entry, TimerKeys
from uring.core.recipes.values import Value, from_json, key_from_json
from uring.errors import UringError
from uring.utils.runtime.base import Condition

PAGE = 500
"""How many index keys are read per request.  A worker caches up to twice as many."""
STAND_IN_MS = 100
"""How many milliseconds a worker with spare capacity has to claim its own due timer before the next
worker may claim it."""
STALLED_MS = 1000
"""If nobody claims a due timer from a worker's share for this long, any worker may claim them."""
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
    """The concurrency slot that the worker has chosen, if the timer has a concurrency key."""


class SharedQueue[S]:
    """A queue that has one share for each worker, of which this worker prefers its own."""

    def __init__(self, share: S) -> None:
        self.next_turn: int | None = None
        """After :meth:`take` has returned None, the time to call it again, if that is known."""
        self._shares = [share]
        self._rank = 0
        self._stepped_back = 0

    def _has_come(self, time: int, now: int) -> bool:
        if time > now and (self.next_turn is None or time < self.next_turn):
            self.next_turn = time
        return time <= now

    def _share_of(self, name: str) -> S:
        """Return the share of a timer or key.  All releases must use the same hash."""
        if len(self._shares) == 1:
            return self._shares[0]
        return self._shares[crc32(name.encode(errors="replace")) % len(self._shares)]

    def _is_own(self, name: str) -> bool:
        return self._share_of(name) is self._shares[self._rank]

    def _step_back(self, name: str, asked: int, now: int) -> None:
        """Handle the conflict of a claim that was sent at the time ``asked``.

        If ``name`` is in another worker's share, that worker is probably just running late.  This
        worker then avoids other workers' shares for four round trips.
        """
        if not self._is_own(name) and now > self._stepped_back:
            self._stepped_back = now + min(4 * (now - asked), STEP_BACK_MS_MAX)


@define(eq=False)
class _Share:
    """The timers that one worker is preferred for, based on a hash of their names."""

    keys: list[str] = field(factory=list)
    """The sorted index keys in this share, except those that the local worker is claiming."""
    is_full: bool = False
    """Whether the worker that owns this share has no capacity for another job."""
    moved_at: int | None = None
    """When another process last removed an entry.  None means just now; ``take`` sets the time."""


class DueQueue(SharedQueue[_Share]):
    """A cache of the earliest entries in the index of due times.

    Any worker can claim any timer, but each conflict makes a whole transaction fail.  So each
    worker prefers its own share of the timers.  ``on_news`` is called when timers are added.
    """

    def __init__(
        self,
        context: Context,
        keys: TimerKeys,
        unusable: UnusableTimers,
        on_news: Callable[[], None],
    ) -> None:
        super().__init__(_Share())
        self._context = context
        self._runtime = context.runtime
        self._keys = keys
        self._on_news = on_news
        self._known: dict[str, Due] = {}
        self._crashed: set[str] = set()
        """The cached index keys of timers that keep crashing.  Such timers start one at a time, so
        they do not count towards the cache size.  Otherwise, they could fill the cache and hide
        later timers."""
        self._unusable = unusable
        self._last: str | None = ""
        """The index key up to which the cache is complete, or None if it has the whole index."""
        self._cursor: str | None = None
        self._during_read: list[Change] | None = None
        self._changed = Condition(self._runtime)

    # -- choosing the next timer -----------------------------------------------------------------

    def take(self, now: int) -> Due | None:
        """Return the timer to claim next.  Pass it to :meth:`put_back` or :meth:`forget` later."""
        keys, place = self._choose(now)
        return self._known[keys.pop(place)] if keys else None

    def count(self, now: int, most: int) -> int:
        """Count the due timers in the share that :meth:`take` would use, up to ``most``."""
        keys, _ = self._choose(now)
        return min(bisect(keys, self._keys.due_before(now + 1)), most)

    def _choose(self, now: int) -> tuple[list[str], int]:
        """Return a share's list of keys and the next timer's position in it, or an empty list.

        The oldest due timer in this worker's own share or in a stalled share comes first.  If there
        is none, this worker helps the workers that precede it in rank order, going back as far as
        the first one that has spare capacity.
        """
        self.next_turn = None
        oldest = self._shares[self._rank].keys
        if not oldest or not self._has_come(self._known[oldest[0]].time, now):
            oldest = []
        spare: tuple[list[str], int] | None = None
        # The number of workers with spare capacity between the share's owner and this worker.  They
        # get to help the owner first.
        closer = 0
        for distance in range(1, len(self._shares)):
            share = self._shares[self._rank - distance]
            if share.keys:
                if self._is_stalled(share, closer, now):
                    oldest = min(oldest or share.keys, share.keys, key=itemgetter(0))
                elif not (closer or oldest or spare):
                    spare = self._spare_entry(share, now)
            closer += not share.is_full
        return (oldest, 0) if oldest or spare is None else spare

    def _is_stalled(self, share: _Share, closer: int, now: int) -> bool:
        if share.moved_at is None:
            share.moved_at = now
        since = max(self._known[share.keys[0]].time, min(share.moved_at, now))
        return self._has_come(
            max(since + STALLED_MS + closer * STAND_IN_MS, self._stepped_back), now
        )

    def _spare_entry(self, share: _Share, now: int) -> tuple[list[str], int] | None:
        """Choose a due timer from another worker's share that its owner is not about to claim.

        Returns the share's list of keys and a position in it, or None if it is too early to help.
        """
        delay = 0 if share.is_full else STAND_IN_MS
        first = self._known[share.keys[0]].time
        if not self._has_come(max(first + delay, self._stepped_back), now):
            return None
        if now - (share.moved_at or now) >= STALLED_MS:
            return share.keys, 0
        # The owner is claiming the oldest timers, so take the newest eligible one.
        return share.keys, bisect(share.keys, self._keys.due_before(now - delay + 1)) - 1

    def put_back(self, due: Due) -> None:
        if self.has(due):
            keys = self._share_of(due.name).keys
            if (place := bisect(keys, due.key)) == 0 or keys[place - 1] != due.key:
                keys.insert(place, due.key)

    def forget(self, due: Due) -> None:
        if self.has(due):
            self._remove(due.key)

    def lose(self, due: Due, asked: int, now: int) -> None:
        """Forget a timer whose claim failed with a conflict; see :meth:`_step_back`."""
        self.forget(due)
        self._step_back(due.name, asked, now)

    def restore(self, due: Due) -> None:
        """Undo :meth:`lose`, for an index entry that turned out to still exist."""
        if due.key not in self._known and (self._last is None or due.key <= self._last):
            self._insert(due)

    def share(self, rank: int, are_full: Sequence[bool]) -> None:
        """Set this worker's ``rank`` among all workers, and which workers are at full capacity."""
        self._rank = rank
        if len(are_full) != len(self._shares):
            waiting = sorted(key for share in self._shares for key in share.keys)
            self._shares = [_Share() for _ in are_full]
            for key in waiting:
                self._share_of(self._known[key].name).keys.append(key)
        for share, is_full in zip(self._shares, are_full, strict=True):
            share.is_full = is_full

    def has(self, due: Due) -> bool:
        known = self._known.get(due.key)
        return known is not None and known.revision == due.revision

    def has_late_timers(self, now: int) -> bool:
        return any(is_late(each.time, now) for each in self._known.values())

    # -- following -------------------------------------------------------------------------------

    async def follow(self) -> None:
        """Keep the cache up to date until cancelled, or until the watch raises a refusal."""
        raises: Raises = "at_start"
        while True:
            self._keep_until("")
            self._unusable.forget_index(self._keys.due)
            start = await self._read() + 1
            reading = self._runtime.start(self._read_when_few())
            try:
                async with RecipeWatch(
                    self._context, self._keys.due, start, raises=raises
                ) as changes:
                    async for news in changes:
                        if not isinstance(news, Change):
                            # The change history was compacted.  Start over instead of loading the
                            # watch's snapshot, which would contain every timer.
                            break
                        if self._during_read is not None:
                            self._during_read.append(news)
                        self._apply(news)
                        if changes.next != news.revision:  # the last change of its transaction
                            self._on_news()
            finally:
                reading.cancel()
            raises = "if_locked_out"

    async def _read_when_few(self) -> None:
        while True:
            await self._changed.until(self._needs_more)
            try:
                await self._read()
            except UringError:  # retry; the watch gets the same error, and reports it
                await self._runtime.sleep(RETRY_SECONDS)

    @property
    def _size(self) -> int:
        return len(self._known) - len(self._crashed)

    def _needs_more(self) -> bool:
        return self._last is not None and self._size < PAGE

    async def _read(self) -> int:
        """Read the next page of the index into the cache, and return the page's revision."""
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
            key = key_from_json(body["key"])
            self._remove(key)
            self._unusable.forget(key)
        elif kind in ("Put", "Cas"):
            key = key_from_json(body["key"])
            if self._last is None or key <= self._last:
                self._add(key, from_json(body["new"]), change.revision)
                self._shrink()

    def _add(self, key: str, value: Value, revision: int) -> None:
        known = self._known.get(key)
        if known is not None:
            if known.revision >= revision:
                return
            self._remove(key)
        try:
            time, name = self._keys.parse_due(key)
        except InvalidValue:  # ignore a malformed key
            return
        if (entry := self._unusable.read_entry(key, value, time, name)) is not None:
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
        if place and share.keys[place - 1] == key:  # absent if this worker is claiming the timer
            del share.keys[place - 1]
            share.moved_at = None
        if self._needs_more():
            self._changed.notify()

    def _shrink(self) -> None:
        if self._size > 2 * PAGE and self._during_read is None:
            self._keep_until(sorted(self._known.keys() - self._crashed)[PAGE - 1])

    def _keep_until(self, last: str) -> None:
        """Drop the cached entries after ``last``.  The next read restarts at the index's start."""
        self._known = {key: due for key, due in self._known.items() if key <= last}
        self._crashed &= self._known.keys()
        for share in self._shares:
            del share.keys[bisect(share.keys, last) :]
        self._last = last
        self._cursor = None
