"""The Twisted runtime, which runs in the reactor."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Awaitable, Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, TypeVar

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorCore, IReactorFDSet, IReadDescriptor
from twisted.logger import Logger
from twisted.python.failure import Failure
from twisted.python.threadable import isInIOThread
from zope.interface import implementer

from uring.utils.runtime.base import Cancellable, Ended, Future, Runtime, monotonic

if TYPE_CHECKING:
    from uring.utils.runtime.network import Network

T = TypeVar("T")


def monotonic_clock(reactor: Any) -> Callable[[], float]:
    """Return a function that reads a monotonic clock that keeps counting during suspend.

    Twisted's ``reactor.seconds`` is unsuitable because it is the wall clock, which can be set back.
    """
    if not IReactorCore.providedBy(reactor):  # a test's Clock
        return reactor.seconds  # type: ignore[no-any-return]
    return monotonic


class DeferredFuture(Deferred[T]):
    """A Deferred with the methods of :class:`uring.utils.runtime.base.Future`."""

    def done(self) -> bool:
        return self.called

    def add_done_callback(self, callback: Callable[[Any], object]) -> None:
        def fired(result: Any) -> Any:
            callback(self)
            return result

        self.addBoth(fired)

    set_result = Deferred.callback
    set_exception = Deferred.errback


class _Timer:
    def __init__(self, call: Any) -> None:
        self._call = call

    def cancel(self) -> None:
        if self._call.active():
            self._call.cancel()


@implementer(IReadDescriptor)
class _Reader:
    def __init__(self, descriptor: int, read: Callable[[], None]) -> None:
        self._descriptor = descriptor
        self._read = read

    def fileno(self) -> int:
        return self._descriptor

    def logPrefix(self) -> str:
        return "uring-client"

    def doRead(self) -> None:
        self._read()

    def connectionLost(self, reason: Any) -> None:
        """Called when the reactor stops; there is nothing to clean up."""


async def _awaited[T](work: Awaitable[T]) -> T:
    return await work


def _is_closed(work: object) -> bool:
    """Return whether a coroutine, or one that it awaits, has been closed."""
    while inspect.iscoroutine(work) and work.cr_suspended:
        work = work.cr_await
    return inspect.iscoroutine(work) and not work.cr_running


class TwistedRuntime(Runtime):
    """A runtime backed by a Twisted reactor.  In tests, ``reactor`` can also be a Clock."""

    Cancelled = CancelledError
    has_one_loop = True
    log: Any = Logger(namespace="uring.client")

    def __init__(self, reactor: Any = None) -> None:
        if reactor is None:
            from twisted.internet import reactor as default_reactor

            reactor = default_reactor
        self.reactor = reactor
        self.seconds = monotonic_clock(reactor)
        self.wall_time = reactor.seconds
        self.has_processes = IReactorFDSet.providedBy(reactor)

    def __reduce__(self) -> tuple[Any, ...]:
        """Pickle the global reactor as None, so that the receiving process uses its own."""
        is_global = self.reactor is sys.modules.get("twisted.internet.reactor")
        return TwistedRuntime, (None if is_global else self.reactor,)

    def call_later(self, seconds: float, function: Callable[[], object]) -> Cancellable:
        return _Timer(self.reactor.callLater(seconds, function))

    def call_soon(self, function: Callable[[], object]) -> None:
        self.reactor.callLater(0, function)

    def threadsafe(self) -> Callable[[Callable[[], object]], None]:
        return lambda function: self.reactor.callFromThread(function)

    def run_in(self, loop: Hashable, work: Callable[[], Awaitable[None]]) -> None:
        if getattr(self.reactor, "running", False) and not isInIOThread():
            self.reactor.callFromThread(lambda: self.spawn(work()))
        else:
            self.spawn(work())

    def future(self) -> Future[Any]:
        return DeferredFuture()

    def drive(self, work: Awaitable[Any], ended: Ended) -> Callable[[], object]:
        is_collected = False

        def fired(result: Any) -> None:
            if isinstance(result, Failure):
                error: Any = result.value
                ended(None, CancelledError() if is_collected else error)
            else:
                ended(result, None)

        def cancel() -> None:
            # The garbage collector can close a child before its parent's ``finally`` cancels it.
            nonlocal is_collected
            is_collected = _is_closed(coroutine)
            running.cancel()

        coroutine = _awaited(work)
        running = Deferred.fromCoroutine(coroutine).addBoth(fired)
        return cancel

    def add_reader(self, descriptor: int, read: Callable[[], None]) -> Callable[[], object]:
        reader = _Reader(descriptor, read)
        self.reactor.addReader(reader)
        return lambda: self.reactor.removeReader(reader)

    def network(self, ca: str | None, certificate: tuple[str, str] | None = None) -> Network:
        from uring.utils.runtime.twisted_network import TwistedNetwork

        return TwistedNetwork(self, self.reactor, ca, certificate)

    @contextmanager
    def stopped_by_sigterm(self, stop: Callable[[], None]) -> Iterator[None]:
        """Call ``stop`` when the reactor shuts down, and delay the shutdown until the block exits.

        Twisted handles SIGTERM by stopping the reactor, so no signal handler is needed.
        """
        finished: Deferred[None] = Deferred()
        triggers: list[Any] = []

        def shut_down() -> Deferred[None]:
            triggers.clear()  # a trigger that has fired cannot be removed
            stop()
            return finished

        if IReactorCore.providedBy(self.reactor):
            triggers.append(self.reactor.addSystemEventTrigger("before", "shutdown", shut_down))
        try:
            yield
        finally:
            finished.callback(None)
            for trigger in triggers:
                self.reactor.removeSystemEventTrigger(trigger)
