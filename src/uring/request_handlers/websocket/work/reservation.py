"""Ends a restarting worker's grace, so that one slow partition does not hold the others back."""

from collections.abc import Callable, Sequence

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Range
from uring.core.partitions.model import stored
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import UringError
from uring.request_handlers.websocket.work.worker_keys import WorkerKeys, hand_over


@define(eq=False)
class Reservation(Sink):
    """Follows the key ``stopped/NAME``, whose lease measures the grace across any resume."""

    _engine: Engine
    _keys: WorkerKeys
    _name: str
    _fail: Callable[[Failure], None]
    _subscription: Subscription | None = field(default=None, init=False)
    _is_closed: bool = field(default=False, init=False)

    @property
    def _key(self) -> bytes:
        return stored(self._keys.of_set.stopped + self._name)

    def start(self) -> None:
        Deferred.fromCoroutine(self._follow()).addErrback(self._fail)

    def close(self) -> None:
        self._is_closed = True
        if self._subscription is not None:
            self._subscription.close()

    async def _follow(self) -> None:
        (found,) = await read(self._engine, Range(self._key))
        if self._is_closed:
            return
        if found.items:
            watch = Watch(prefix=self._key, start=found.revision + 1)
            self._subscription = self._engine.watch(watch, self)
        else:
            self._expire()

    def _expire(self) -> None:
        self.close()
        Deferred.fromCoroutine(hand_over(self._engine, self._keys)).addErrback(self._fail)

    @property
    def full(self) -> bool:
        return False

    def on_events(self, batch: Sequence[Notification]) -> None:
        changes = (event for each in batch for event in each.events if type(event) is Change)
        if any(each.name == self._key and not each.new for each in changes):
            self._expire()

    def ended(self, error: UringError, resume: int | None) -> None:
        self._fail(Failure(error))
