"""The cached queues of etcd's Lock and Election services, and the wait for a change in one."""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

from attrs import define, field
from twisted.internet.defer import Deferred

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import KeyValue
from uring.errors import BadRequest, UringError
from uring.request_handlers.websocket.lock_queue_cache import FollowedQueue, Listener

LEADER = b""
"""Stands for the key of a listener that observes the leader."""


@define(eq=False)
class PrefixQueue(FollowedQueue):
    """A queue as etcd defines it: all keys under the prefix, whatever their names and leases."""

    _items: dict[bytes, KeyValue] = field(factory=dict, init=False)
    _announced: KeyValue | None = field(default=None, init=False)

    @property
    def leader(self) -> KeyValue | None:
        return self._items[self._order[0][1]] if self._order else None

    def remove(self, key: bytes, listener: Listener) -> None:
        super().remove(key, listener)
        if not self._listeners:  # it has the values, which can be large
            self._close()

    async def _read(self) -> None:
        # With several pages, observers could see a leader that has never been the oldest key.
        (found,) = await read(self._engine, Range(self._folder, after(self._folder)), stale=True)
        if found.more:
            raise BadRequest("there is too much data under this name; use another name")
        for item in sorted(found.items, key=lambda item: item.create_revision):
            self._put(item)
        self.revision = found.revision

    def _put(self, item: KeyValue) -> None:
        self._items[item.name] = item
        self._insert(item)

    def _delete(self, name: bytes) -> None:
        del self._items[name]
        super()._delete(name)

    def _front(self) -> Iterable[bytes]:
        previous, self._announced = self._announced, self.leader
        return super()._front() if previous is self._announced else (*super()._front(), LEADER)


@define(eq=False)
class Follower:
    """A call's interest in one key of a queue, or in its LEADER."""

    queue: PrefixQueue
    _woken: Deferred[None] | None = field(default=None, init=False)
    _error: UringError | None = field(default=None, init=False)

    @classmethod
    @contextmanager
    def of(cls, engine: Engine, folder: bytes, key: bytes) -> Iterator[Follower]:
        follower = cls(PrefixQueue.shared(engine, folder))
        follower.queue.add(key, follower)
        try:
            follower.queue.start()
            yield follower
        finally:
            follower.queue.remove(key, follower)

    async def until(self, condition: Callable[[PrefixQueue], bool]) -> None:
        """Wait until ``condition`` holds.  Raise UringError if the queue cannot be followed."""
        while self._error is None:
            if condition(self.queue):
                return
            self._woken = Deferred()
            await self._woken
        raise self._error

    def changed(self, revision: int) -> None:
        if self._woken is not None and not self._woken.called:
            self._woken.callback(None)

    def ended(self, error: UringError) -> None:
        self._error = error
        self.changed(0)
