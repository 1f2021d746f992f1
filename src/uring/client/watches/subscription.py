"""An iterable buffer of events, which is the base class of watches."""

from collections import deque
from typing import Self

from attrs import define, field

from uring.errors import Overloaded
from uring.utils.runtime.base import Condition

EVENTS_WAITING_MAX = 10_000
"""How many unread events a subscription buffers before it fails with Overloaded."""


@define(eq=False)
class Subscription[T]:
    """The events of one channel, returned by :meth:`WebSocketSession.subscribe`.

    Read the events in order with ``async for``.  Iteration stops when the WebSocket closes, and
    raises Overloaded if you fall 10,000 events behind.
    """

    _changed: Condition
    channel: str
    """The name of the channel: "kv", "mring" or "uring"."""
    _queue: deque[T] = field(factory=deque, init=False)
    _end: Exception | None = field(default=None, init=False)

    def _add(self, event: T) -> None:
        if len(self._queue) >= EVENTS_WAITING_MAX:
            self._finish(Overloaded(f"{EVENTS_WAITING_MAX} events were not read in time"))
        if self._end is None:
            self._queue.append(event)
            self._changed.notify()

    def _finish(self, error: Exception | None = None) -> None:
        """End the iteration once the buffered events have been read, raising ``error`` if given."""
        self._end = self._end or error or StopAsyncIteration()
        self._changed.notify()

    def _take(self) -> T:
        return self._queue.popleft()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        while not self._queue:
            if self._end is not None:
                raise self._end
            await self._changed.wait()
        return self._take()
