"""Sends a worker the items of its partitions, and their changes.

A watch only tells which items have changed.  They are then read together with the partition's
ownership, which has two effects: a page never overtakes a change, and no item's fencing token is
one that the partition's next owner can get.

A watch never pauses, because each partition would then replay the history by itself.  If a worker
falls far behind, the node forgets which items have changed, and later scans the partition for them.
Only the names of removed items must be kept.
"""

import math
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from typing import Any, Protocol

from attrs import define, field
from msgspec import Raw
from twisted.internet.defer import Deferred
from twisted.logger import Logger
from twisted.python.failure import Failure

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Compare, DeleteRange, Range, RangeResult, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.ranges import prefix_range
from uring.core.keyspace.records import KeyValue
from uring.core.partitions.model import stored
from uring.core.recipes.assignments import COUNT_MAX, AssignmentKeys, ItemRecord, group
from uring.core.recipes.items import item_fences, item_token
from uring.core.recipes.partitions import partition_number
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import Forbidden, Overloaded, TooLarge, UringError
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.websocket.work.messages import Item, ItemChanges, Items, Notice, Start
from uring.utils.batching import batched_by_size

PAGE_BYTES_MAX = 128 << 10
"""How much is read at a time."""
PAGES_PER_BACKLOG = 32
"""Escapes and comparisons can make a page's messages many times larger than its keys."""
MESSAGE_BYTES = 32_000
"""The size of a message's items, unless one is larger.  Many libraries accept only 32 KiB."""
ITEM_BYTES = 256
"""The approximate overhead of each item in a message.  It limits the items in a page."""
CHANGES_PER_READ = 64
CHANGED_MIN, CHANGED_MAX = 256, 10_000
SCANNED_PER_CHANGE = 8
"""A scan replaces a partition's unsent changes once it reads at most this many items for each, or
at CHANGED_MAX changes, but never below CHANGED_MIN."""
REMOVED_BYTES = 64
"""The approximate memory overhead of a removed item's key."""

_log = Logger(namespace="uring.websocket")


class Receiver(Protocol):
    """The worker that gets the items."""

    def is_full(self) -> bool: ...

    def send(self, notice: Notice) -> None: ...

    def count_items(self, number: int, items: int) -> None: ...

    def fail(self, failure: Failure) -> None: ...


@define(eq=False)
class ItemSender:
    """Lets a worker's partitions take turns to send one message, while the worker is reading."""

    engine: Engine
    _clock: Any
    keys: AssignmentKeys
    _backlog_bytes: int
    receiver: Receiver
    _removed_bytes: int = field(default=0, init=False)
    """The memory that the keys of all unsent removals take."""
    _feeds: dict[int, _Feed] = field(factory=dict, init=False)
    _ready: OrderedDict[_Feed, None] = field(factory=OrderedDict, init=False)
    """The feeds that have something to send, in the order of their turns."""
    _next_turn: Any = field(default=None, init=False)
    _is_reading: bool = field(default=False, init=False)

    @property
    def page_bytes(self) -> int:
        return min(PAGE_BYTES_MAX, max(1, self._backlog_bytes // PAGES_PER_BACKLOG))

    def count_removed(self, keys: Iterable[bytes], sign: int) -> None:
        """Account for removals that begin (+1) or cease (-1) to wait."""
        self._removed_bytes += sign * sum(len(key) + REMOVED_BYTES for key in keys)
        if sign > 0 and self._removed_bytes > self._backlog_bytes:
            self.receiver.fail(Failure(Overloaded("too many removed items are unread; resume")))

    def start(self, start: Start) -> None:
        feed = self._feeds[start.partition] = _Feed(self, start)
        self.add_turn(feed)

    def stop(self, number: int) -> None:
        if (feed := self._feeds.pop(number, None)) is not None:
            self._ready.pop(feed, None)
            feed.close()

    def close(self) -> None:
        for number in list(self._feeds):
            self.stop(number)
        if self._next_turn is not None:
            self._next_turn.cancel()

    def add_turn(self, feed: _Feed) -> None:
        self._ready[feed] = None
        self.resume()

    def resume(self) -> None:
        if self._ready and self._next_turn is None and not self._is_reading:
            self._next_turn = self._clock.callLater(0, self._take_turn)

    def _take_turn(self) -> None:
        self._next_turn = None
        if self._ready and not self.receiver.is_full():
            feed, _ = self._ready.popitem(last=False)
            self._is_reading = True
            sending = Deferred.fromCoroutine(feed.send_next())
            sending.addCallbacks(self._end_turn, self.receiver.fail)

    def _end_turn(self, result: None) -> None:
        self._is_reading = False
        self.resume()


@define(eq=False)
class _Feed(Sink):
    """The items of one partition."""

    _sender: ItemSender
    _start: Start
    _prefix: bytes = field(init=False)
    _cursor: bytes | None = field(init=False)
    """The key at which the next page begins, or None after the last page."""
    _scan_from: int = field(default=0, init=False)
    """The revision of the oldest change that the pages are for, or 0 if they have all items."""
    _next_scan_from: int = field(default=0, init=False)
    """The same for the scan that is due, because changes were forgotten, or 0 if none is."""
    _changed: dict[bytes, int] = field(factory=dict, init=False)
    """The added or changed items that have not been sent, with their sizes."""
    _changed_from: int = field(default=0, init=False)
    """No change in ``_changed`` has a lower revision."""
    _removed: OrderedDict[bytes, None] = field(factory=OrderedDict, init=False)
    _count: int = field(default=0, init=False)
    _subscription: Subscription | None = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._cursor = self._prefix = stored(self._sender.keys.items + self._group)

    @property
    def _group(self) -> str:
        return group(self._start.partition, self._start.count)

    @property
    def _share(self) -> float:
        """The partition's share of its group's keys: 1, if the count is a power of two."""
        return math.gcd(self._start.count, COUNT_MAX) / self._start.count

    @property
    def _owner_key(self) -> bytes:
        return stored(self._start.compare[0]["key"])

    def close(self) -> None:
        self._is_closed = True
        if self._subscription is not None:
            self._subscription.close()
        self._sender.count_removed(self._removed, -1)
        self._removed.clear()

    async def send_next(self) -> None:
        if self._subscription is None:
            await self._subscribe()
        if self._cursor is None and self._next_scan_from:
            self._cursor = self._prefix
            self._scan_from, self._next_scan_from = self._next_scan_from, 0
        if self._cursor is None or self._scan_from:  # no change precedes the last page of Items
            await self._send_changes()
        if self._cursor is not None:
            await self._send_page(self._cursor)
        has_more = self._cursor or self._next_scan_from or self._changed or self._removed
        if has_more and not self._is_closed:
            self._sender.add_turn(self)

    async def _read(self, *queries: Range) -> Sequence[RangeResult] | None:
        """Return the results, or None if the partition was stopped or has lost this owner."""
        engine = self._sender.engine
        # A node's own state includes every change that it has sent to a watch.
        is_stale = not engine.is_remote
        owner, *results = await read(engine, Range(self._owner_key), *queries, stale=is_stale)
        if [each.create_revision for each in owner.items] != [self._start.token]:
            self.close()
        return None if self._is_closed else results

    async def _subscribe(self) -> None:
        sender = self._sender
        errors = prefix_range(sender.keys.errors + self._group, count_only=True)
        found = await self._read(Range(self._prefix, after(self._prefix), count_only=True))
        if found is None:
            return
        self._subscription = sender.engine.watch(
            Watch(prefix=self._prefix, start=found[0].revision + 1), self
        )
        self._add_to_count(found[0].count)
        if self._count and self._share == 1:
            with suppress(Forbidden, TooLarge):
                await self._clear(errors)

    async def _clear(self, errors: Range) -> None:
        """Delete the errors of earlier owners, unless this one resumes and has stored its own."""
        if (found := await self._read(errors)) and found[0].count:
            fences = (
                Compare(self._owner_key, "create", "=", self._start.token),
                Compare(errors.key, "mod", "<", self._start.token, errors.end),
            )
            await write(self._sender.engine, Txn(fences, (DeleteRange(errors.key, errors.end),)))

    async def _send_page(self, cursor: bytes) -> None:
        size = self._sender.page_bytes
        query = Range(cursor, after(self._prefix), max(1, size // ITEM_BYTES), size)
        if (found := await self._read(query)) is not None:
            (page,) = found
            self._cursor = page.items[-1].name + b"\0" if page.more else None
            if self._scan_from:
                changed = [each for each in page.items if each.mod_revision >= self._scan_from]
                self._send_changed([each.name for each in changed], changed)
            else:
                self._send_listed(self._as_items(page.items), not page.more)

    async def _send_changes(self) -> None:
        # Both kinds get a share of each read, so that neither can starve the other.
        share = CHANGES_PER_READ // 2 if self._changed else CHANGES_PER_READ
        keys = [self._removed.popitem(last=False)[0] for _ in range(min(share, len(self._removed)))]
        self._sender.count_removed(keys, -1)
        room = self._sender.page_bytes
        for key in list(islice(self._changed, CHANGES_PER_READ - len(keys))):
            if room > 0:
                room -= self._changed.pop(key) + ITEM_BYTES
                keys.append(key)
        if keys and (found := await self._read(*map(Range, keys))) is not None:
            self._send_changed(keys, [item for each in found for item in each.items])

    def _send_listed(self, items: list[Item], is_last: bool) -> None:
        about = self._start.rid, self._start.partition
        parts = list(_split(items)) or [[]]
        for part in parts:
            self._sender.receiver.send(Items(*about, part, is_last and part is parts[-1]))

    def _send_changed(self, keys: list[bytes], found: list[KeyValue]) -> None:
        """Send the items in ``found``, and the rest of ``keys`` as removed."""
        items = self._as_items(found)
        present = {each.name for each in items}
        removed = [name for key in keys if (name := self._name_in(key)) and name not in present]
        about = self._start.rid, self._start.partition
        for part in _split(removed):
            self._sender.receiver.send(ItemChanges(*about, [], part))
        for part in _split(items):
            self._sender.receiver.send(ItemChanges(*about, part, []))

    def _name_in(self, key: bytes) -> str | None:
        """Return the name in an item's key, or None if it is no item of this partition."""
        name = self._sender.keys.name_in(key[1:].decode(errors="surrogateescape"))
        is_own = name and partition_number(name, self._start.count) == self._start.partition
        return name if is_own else None

    def _as_items(self, found: Iterable[KeyValue]) -> list[Item]:
        items = []
        for each in found:
            if (name := self._name_in(each.name)) is None:
                continue
            key = each.key.decode()
            if (record := ItemRecord.decode(each.value)) is None:
                _log.warn("{key!r} has an invalid value; add the item again", key=key)
                continue
            token = item_token(self._start.token, each.mod_revision)
            fences = item_fences(self._start.compare[0], key, each.mod_revision)
            items.append(Item(name, record.data, token, fences))
        return items

    def _add_to_count(self, keys: int) -> None:
        self._count += keys
        self._sender.receiver.count_items(self._start.partition, round(self._count * self._share))

    # -- the watch -------------------------------------------------------------------------------

    @property
    def full(self) -> bool:
        return False

    def on_events(self, batch: Sequence[Notification]) -> None:
        changes = [event for each in batch for event in each.events if type(event) is Change]
        if added := sum(bool(each.new) - bool(each.old) for each in changes):
            self._add_to_count(added)
        self._sender.add_turn(self)
        for each in changes:
            if self._is_closed:
                return
            if each.new:
                self._note_change(each)
            elif each.name not in self._removed:
                self._changed.pop(each.name, None)
                self._removed[each.name] = None
                self._sender.count_removed([each.name], +1)

    def _note_change(self, change: Change) -> None:
        if change.name in self._removed:
            del self._removed[change.name]
            self._sender.count_removed([change.name], -1)
        if self._next_scan_from:
            return
        if not self._changed:
            self._changed_from = change.revision
        self._changed[change.name] = len(change.name) + len(change.new)
        if len(self._changed) >= min(
            max(CHANGED_MIN, self._count / SCANNED_PER_CHANGE), CHANGED_MAX
        ):
            self._next_scan_from = self._changed_from
            self._changed.clear()

    def ended(self, error: UringError, resume: int | None) -> None:
        self._sender.receiver.fail(Failure(error))


def _split(entries: Iterable[Item | str]) -> Iterator[list[Any]]:
    """Yield the encoded ``entries``, in one list for each message."""
    encoded = map(Raw, map(dumps, entries))
    # Each entry counts with a comma, which the last one does not need.
    return batched_by_size(encoded, lambda entry: len(entry) + 1, MESSAGE_BYTES + 1)
