"""The Twisted runtime, which runs in the reactor."""

import sys
from collections.abc import Awaitable, Callable, Hashable
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.interfaces import IReactorCore, IReactorFDSet, IReadDescriptor
from twisted.logger import Logger
from twisted.python.threadable import isInIOThread
from zope.interface import implementer

from uring.utils.runtime.base import Cancellable, Ended, Future, Runtime, monotonic
from uring.utils.runtime.network import Network
from uring.utils.runtime.twisted_cancellation import CancellableWork, is_cancelling
from uring.utils.runtime.twisted_shutdown import is_in_service, stopped_at_shutdown


def monotonic_clock(reactor: Any) -> Callable[[], float]:
    """Return a function that reads a monotonic clock that keeps counting during suspend.

    Twisted's ``reactor.seconds`` is unsuitable because it is the wall clock, which can be set back.
    """
    if not IReactorCore.providedBy(reactor):  # a test's Clock
        return reactor.seconds  # type: ignore[no-any-return]
    return monotonic


class DeferredFuture[T](Deferred[T]):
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


class TwistedRuntime(Runtime):
    """A runtime backed by a Twisted reactor.  In tests, ``reactor`` can also be a Clock."""

    Cancelled = CancelledError
    has_one_loop = True

    def __init__(self, reactor: Any = None) -> None:
        if reactor is None:
            from twisted.internet import reactor as default_reactor

            reactor = default_reactor
        self.reactor = reactor
        # As a class attribute, a Logger would replace its namespace with the name of the class.
        self.log: Any = Logger(namespace="uring.client")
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
        return CancellableWork(work, ended).cancel

    def is_cancelling(self) -> bool:
        return is_cancelling()

    def add_reader(self, descriptor: int, read: Callable[[], None]) -> Callable[[], object]:
        reader = _Reader(descriptor, read)
        self.reactor.addReader(reader)
        return lambda: self.reactor.removeReader(reader)

    def network(self, ca: str | None, certificate: tuple[str, str] | None = None) -> Network:
        from uring.utils.runtime.twisted_network import TwistedNetwork

        return TwistedNetwork(self, self.reactor, ca, certificate)

    def stopped_by_sigterm(self, stop: Callable[[], None]) -> AbstractContextManager[None]:
        if is_in_service.get() or not IReactorCore.providedBy(self.reactor):
            return nullcontext()
        return stopped_at_shutdown(self, self.reactor, stop)
