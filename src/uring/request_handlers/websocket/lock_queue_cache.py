"""An in-memory copy of a lock's queue, kept up to date by a watch.

Clients that use the same lock with the same permissions share one copy.  Joining the queue
therefore needs no read, and a release wakes only the waiters that it admits.
"""

from bisect import bisect_left
from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Protocol, Self

from attrs import define, field
from msgspec.structs import replace
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.records import KeyValue
from uring.core.recipes.locks import is_in_queue, key_range, split_limit
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import UringError
from uring.request_handlers.encoding import replies

FIRST_PAGE_KEYS = 100
"""The number of keys in a queue's first page.  It is small, so the read needs no worker thread."""
PAGE_KEYS = 1000
UNUSED_SECONDS = 1.0
"""How long a queue stays cached after its last client has left."""

_log = Logger(namespace="uring.websocket")


class Listener(Protocol):
    """A client that is notified about its key in the queue."""

    def changed(self, revision: int) -> None:
        """Called when the client's key or the queue's front may have changed at ``revision``."""

    def ended(self, error: UringError) -> None:
        """Called when the cached queue can no longer be kept up to date."""


def first_page(folder: bytes) -> Range:
    """Return the query for the first page of the queue whose keys start with ``folder``."""
    return Range(*key_range(folder[:-1]), FIRST_PAGE_KEYS)


def follow(
    engine: Engine, folder: bytes, key: bytes, listener: Listener, page: RangeResult | None
) -> FollowedQueue:
    """Return the cached queue for the lock prefix ``folder``, and add ``listener`` for ``key``.

    ``page`` is the result of the :func:`first_page` query, or None if it has not been read.  Call
    ``start()`` on the returned queue, and ``remove()`` when the listener is no longer needed.
    """
    if page is not None and [item.name for item in page.items] == [key]:
        # The lock is uncontended, so watch only this client's key instead of the whole queue.  On
        # etcd, this often avoids an expensive watch altogether: the etcd engine briefly delays a
        # watch on a lock holder's key, and never starts it if the lock is released first.
        queue = FollowedQueue(engine, folder, key, page)
    else:
        queue = FollowedQueue.shared(engine, folder, page)
    queue.add(key, listener)
    return queue


@define(eq=False)
class FollowedQueue(Sink):
    _engine: Engine
    _folder: bytes
    _watched: bytes
    """The key prefix to watch: the whole queue, or one client's key if the lock was uncontended."""
    _page: RangeResult | None
    revision: int = field(default=0, init=False)
    """The cached queue includes all changes up to this revision, and possibly some later ones."""
    tokens: dict[bytes, int] = field(factory=dict, init=False)
    """Each key's fencing token, which is its create revision."""
    _order: list[tuple[int, bytes]] = field(factory=list, init=False)
    """The (token, key) pairs in queue order, oldest first."""
    _limits: dict[bytes, float] = field(factory=dict, init=False)
    """The number of holders that each key accepts."""
    holders: int = field(default=0, init=False)
    """The number of keys at the front of the queue that hold the lock."""
    _held_limits: Counter[float] = field(factory=Counter, init=False)
    """How many holders have each limit."""
    _listeners: dict[bytes, dict[Listener, None]] = field(factory=dict, init=False)
    _subscription: Subscription | None = field(default=None, init=False)
    _is_started: bool = field(default=False, init=False)
    _is_closed: bool = field(default=False, init=False)

    @classmethod
    def shared(cls, engine: Engine, folder: bytes, page: RangeResult | None = None) -> Self:
        """Return the engine's copy of the queue, and create it if there is none."""
        if (cls, folder) not in engine.followed_queues:
            engine.followed_queues[cls, folder] = cls(engine, folder, folder, page)
        return engine.followed_queues[cls, folder]

    def oldest(self, count: int) -> list[tuple[int, bytes]]:
        """Return the first ``count`` (token, key) pairs, as far as no key between is unknown."""
        return self._order[: min(count, self.ahead(self.revision + 1))]

    def is_holder(self, key: bytes) -> bool:
        return bisect_left(self._order, (self.tokens[key], key)) < self.holders

    def ahead(self, token: int) -> int:
        """Return the number of keys that are ahead of ``token`` in the queue."""
        return bisect_left(self._order, (token, b""))

    def add(self, key: bytes, listener: Listener) -> None:
        self._listeners.setdefault(key, {})[listener] = None

    def remove(self, key: bytes, listener: Listener) -> None:
        listeners = self._listeners[key]
        del listeners[listener]
        if not listeners:
            del self._listeners[key]
        if self._watched == key:
            self._close()

    def start(self) -> None:
        """Read the queue and start watching it.  Later calls do nothing."""
        if not self._is_started:
            self._is_started = True
            Deferred.fromCoroutine(self._follow())

    async def _follow(self) -> None:
        try:
            await self._read()
            self._admit()
            self._tell(dict.fromkeys(self._listeners, self.revision))
            if not self._is_closed:
                watch = Watch(
                    prefix=self._watched, start=self.revision + 1, progress=UNUSED_SECONDS
                )
                self._subscription = self._engine.watch(watch, self)
        except UringError as error:
            self.ended(error, None)
        except Exception:
            _log.failure("unexpected error while watching the queue of a lock")
            self.ended(replies.INTERNAL, None)

    async def _read(self) -> None:
        """Load the queue's keys.

        A stale read is safe for the first page.  The watch supplies any later changes, and a client
        does not rely on the cached queue until the queue has caught up with the client's own key.
        """
        page = self._page
        self._page = None
        query = first_page(self._folder)
        if page is None:
            (page,) = await read(self._engine, query, stale=True)
        revision = page.revision
        while True:
            for item in page.items:
                self._put(item)
            if not page.more:
                break
            query = replace(query, key=page.items[-1].name + b"\0", limit=PAGE_KEYS)
            (page,) = await read(self._engine, query)
        self.revision = revision

    def _put(self, item: KeyValue) -> None:
        """Add a key to the cached queue, unless it is an unrelated key with the same prefix."""
        if is_in_queue(self._folder[:-1], item.name, item.lease):
            self._insert(item)

    def _insert(self, item: KeyValue) -> None:
        self.tokens[item.name] = token = item.create_revision
        self._limits[item.name], _ = split_limit(item.value)
        place = bisect_left(self._order, (token, item.name))
        self._order.insert(place, (token, item.name))
        if place < self.holders:  # its limit applies to the holders behind it, so start over
            self.holders = 0
            self._held_limits.clear()

    def _delete(self, name: bytes) -> None:
        limit = self._limits.pop(name)
        place = bisect_left(self._order, (self.tokens.pop(name), name))
        del self._order[place]
        if place < self.holders:
            self.holders -= 1
            self._held_limits[limit] -= 1
            if not self._held_limits[limit]:
                del self._held_limits[limit]

    def _admit(self) -> list[bytes]:
        """Extend the holders by the waiters that the limits allow, and return those waiters.

        The result is that of ``count_holders``, without a visit to the present holders.
        """
        admitted = []
        while self.holders < len(self._order):
            _, name = self._order[self.holders]
            limit = self._limits[name]
            if self.holders >= min([limit, *self._held_limits]):
                break
            self.holders += 1
            self._held_limits[limit] += 1
            admitted.append(name)
        return admitted

    def _tell(self, revisions: dict[bytes, int]) -> None:
        """Notify the listeners of each key in ``revisions``, passing the revision of the change."""
        for name, revision in revisions.items():
            for listener in list(self._listeners.get(name, ())):
                listener.changed(revision)

    def _front(self) -> Iterable[bytes]:
        """Return the oldest keys in the queue.  Keys that one transaction created are tied."""
        end = self.ahead(self._order[0][0] + 1) if self._order else 0
        return [name for _, name in self._order[:end]]

    def _close(self) -> None:
        self._is_closed = True
        if self._engine.followed_queues.get((type(self), self._folder)) is self:
            del self._engine.followed_queues[type(self), self._folder]
        subscription, self._subscription = self._subscription, None
        if subscription is not None:
            subscription.close()

    # -- the watch -------------------------------------------------------------------------------

    @property
    def full(self) -> bool:
        """Always False: a lock sends at most three short messages and needs no backpressure."""
        return False

    def on_events(self, batch: Sequence[Notification]) -> bool:
        changed = self._apply(batch)
        admitted = self._admit()
        if self._listeners:
            self._tell(dict.fromkeys((*self._front(), *admitted), self.revision) | changed)
        # Once nobody listens, this cached queue should close.  Returning False makes the watch
        # count as idle, so it calls progress(), which closes the queue.  If this always returned
        # True, a steady flow of events would keep an unused queue open forever.
        return bool(self._listeners)

    def _apply(self, batch: Sequence[Notification]) -> dict[bytes, int]:
        """Apply the events to the cached queue, and return each changed key's latest revision."""
        changed: dict[bytes, int] = {}
        for notification in batch:
            for event in notification.events:
                if type(event) is not Change:
                    continue
                name = event.name
                self.revision = changed[name] = event.revision
                if name in self.tokens:
                    self._delete(name)
                if event.new:
                    self._put(KeyValue(name, event.new))
        return changed

    def progress(self, revision: int) -> None:
        if not self._listeners:
            self._close()

    def ended(self, error: UringError, resume: int | None) -> None:
        self._close()
        for listener in [each for group in self._listeners.values() for each in group]:
            listener.ended(error)
