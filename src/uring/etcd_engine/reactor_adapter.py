"""Runs the etcd engine in the event loop of an asyncio client or a blocking client.

The engine is written with Deferreds.  It needs timers and connections, but not a full reactor, so
the program's own event loop provides them, and Twisted's global reactor is never installed.
"""

from collections.abc import Awaitable, Callable, Coroutine
from functools import partial
from typing import Any

from twisted.internet.defer import Deferred
from twisted.python.failure import Failure

from uring.errors import UringError
from uring.utils.runtime.base import Cancellable, Runtime, resolve
from uring.utils.runtime.errors import unreachable
from uring.utils.runtime.network import Receiver, Stream
from uring.utils.runtime.twisted import TwistedRuntime


def runtime_in(host: Runtime) -> TwistedRuntime:
    """Return a Deferred-based runtime that runs in the current event loop of ``host``."""
    return host if isinstance(host, TwistedRuntime) else _HostedRuntime(host)


async def await_in[T](host: Runtime, work: Coroutine[Any, Any, T]) -> T:
    """Run the Deferred-based coroutine ``work`` from a coroutine of ``host``.

    Cancelling the caller does not cancel ``work``.
    """
    ended = host.future()
    Deferred.fromCoroutine(work).addBoth(lambda result: resolve(ended, (result,)))
    (result,) = await ended
    if isinstance(result, Failure):
        result.raiseException()
    return result  # type: ignore[no-any-return]


class _DelayedCall:
    def __init__(self, function: Callable[[], object]) -> None:
        self._function: Callable[[], object] | None = function
        self.timer: Cancellable | None = None

    def __call__(self) -> None:
        function, self._function = self._function, None
        if function is not None:
            function()

    def active(self) -> bool:
        return self._function is not None

    def cancel(self) -> None:
        self._function = None
        if self.timer is not None:
            self.timer.cancel()


class _Clock:
    """The subset of Twisted's reactor interface that timers and threads need."""

    def __init__(self, host: Runtime) -> None:
        self._host = host
        self._loop = host.current_loop()
        self.seconds = host.seconds
        self.callFromThread = host.threadsafe()

    def callLater(self, seconds: float, function: Any, *arguments: Any) -> _DelayedCall:
        call = _DelayedCall(partial(function, *arguments))
        host = self._host
        # Schedule nothing if the event loop is gone, after a fork or a shutdown.  This method can
        # still be called then, when the garbage collector finalizes a pending request.
        if not host.has_ended(self._loop) and host.current_loop() is self._loop:
            call.timer = host.call_later(seconds, call)
        return call


class _Network:
    def __init__(self, host: Runtime) -> None:
        self._host = host
        self._network = host.network(None)
        self.rotate = self._network.rotate

    def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Awaitable[Stream]:
        opened: Deferred[Stream] = Deferred()

        def ended(stream: Any, error: BaseException | None) -> None:
            if opened.called:
                if error is None:
                    stream.abort()
            elif error is None:
                opened.callback(stream)
            else:
                opened.errback(
                    error if isinstance(error, UringError) else unreachable(endpoint, error)
                )

        def cancelled(failure: Failure) -> Failure:
            cancel()
            return failure

        cancel = self._host.drive(self._network.connect(endpoint, receiver, timeout), ended)
        return opened.addErrback(cancelled)


class _HostedRuntime(TwistedRuntime):
    def __init__(self, host: Runtime) -> None:
        super().__init__(_Clock(host))
        self._host = host
        self.log = host.log

    def network(self, *files: Any) -> Any:
        return _Network(self._host)
