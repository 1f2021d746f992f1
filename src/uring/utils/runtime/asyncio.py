"""The asyncio runtime, which uses whichever event loop is currently running."""

import asyncio
import socket
import struct
import sys
import threading
from collections.abc import AsyncIterator, Awaitable, Callable, Hashable
from contextlib import AbstractContextManager, nullcontext, suppress
from functools import partial
from typing import Any
from weakref import WeakKeyDictionary

from uring.utils.runtime import sigterm
from uring.utils.runtime.base import Cancellable, Ended, Future, Runtime
from uring.utils.runtime.monkey_patching import is_time_frozen
from uring.utils.runtime.network import READ_BYTES, Receiver, Stream
from uring.utils.runtime.socket_network import SocketNetwork
from uring.utils.runtime.standard_log import StandardLog

_tasks: set[asyncio.Future[Any]] = set()
"""Strong references to the running tasks.

asyncio keeps only weak references, so a task could otherwise be garbage collected while it runs.
"""
_buffers: WeakKeyDictionary[asyncio.AbstractEventLoop, memoryview] = WeakKeyDictionary()
_TCP_INFO = struct.Struct("=2xBB40xI8xI")
"""Of Linux's ``tcp_info``: retransmits, probes, last_data_sent and last_ack_recv."""


class _Protocol(asyncio.BufferedProtocol):
    """A protocol that reads into a reused buffer.

    A plain ``asyncio.Protocol`` allocates 256 KiB for each read, which costs three extra system
    calls.  Each read is copied immediately, so a loop's connections can share the buffer.
    """

    def __init__(self, receiver: Receiver, buffer: memoryview) -> None:
        self.on_write_pause: Callable[[bool], None] = lambda is_paused: None
        self._receiver = receiver
        self._buffer = buffer
        self.connection_lost = receiver.connection_lost  # type: ignore[method-assign,assignment]

    def get_buffer(self, sizehint: int) -> memoryview:
        return self._buffer

    def buffer_updated(self, nbytes: int) -> None:
        self._receiver.data_received(self._buffer[:nbytes].tobytes())

    def pause_writing(self) -> None:
        self.on_write_pause(True)

    def resume_writing(self) -> None:
        self.on_write_pause(False)


class _Stream:
    """A transport wrapper that ignores writes after closing, where uvloop would raise an error."""

    def __init__(self, transport: asyncio.Transport, protocol: _Protocol) -> None:
        self._transport = transport
        self._protocol = protocol

    def write(self, data: bytes) -> None:
        if not self._transport.is_closing():
            self._transport.write(data)

    def close(self) -> None:
        self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def pause_reading(self) -> None:
        if not self._transport.is_closing():
            self._transport.pause_reading()

    def resume_reading(self) -> None:
        if not self._transport.is_closing():
            self._transport.resume_reading()

    def watch_writes(self, on_change: Callable[[bool], None]) -> None:
        self._protocol.on_write_pause = on_change

    def keep_alive(self, seconds: int) -> None:
        sock = self._transport.get_extra_info("socket")
        if sock is None:
            return
        with suppress(OSError, AttributeError):  # it is closed, or the system lacks an option
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
            idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
            sock.setsockopt(socket.IPPROTO_TCP, getattr(socket, idle), seconds)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, max(1, seconds // 3))

    def unanswered_seconds(self) -> float:
        sock = self._transport.get_extra_info("socket")
        if sock is None or sys.platform != "linux":
            return 0.0
        try:
            info = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO.size)
        except OSError:  # it is closed
            return 0.0
        retransmits, probes, sent_ms_ago, acknowledged_ms_ago = _TCP_INFO.unpack(info)
        # One probe or segment may only be on its way.
        is_ignored = probes > 1 or (retransmits > 1 and sent_ms_ago < acknowledged_ms_ago)
        return acknowledged_ms_ago / 1000 if is_ignored else 0.0


class _AsyncioNetwork(SocketNetwork):
    async def _attach(self, sock: socket.socket, receiver: Receiver) -> Stream:
        loop = asyncio.get_running_loop()
        if loop not in _buffers:
            _buffers[loop] = memoryview(bytearray(READ_BYTES))
        protocol = _Protocol(receiver, _buffers[loop])
        transport, _ = await loop.create_connection(lambda: protocol, sock=sock)
        return _Stream(transport, protocol)


class _RealTimer:
    """A timer that runs in a thread, for use while a test has frozen the clock.

    asyncio's own timers may not fire then, but leases still expire in real time.
    """

    def __init__(self, seconds: float, function: Callable[[], object]) -> None:
        self._function = function
        fire = partial(_call_in, asyncio.get_running_loop(), lambda: self._function())
        self._thread = threading.Timer(min(seconds, threading.TIMEOUT_MAX), fire)
        self._thread.daemon = True
        self._thread.start()

    def cancel(self) -> None:
        self._function = lambda: None
        self._thread.cancel()


class AsyncioRuntime(Runtime):
    Cancelled = asyncio.CancelledError
    log = StandardLog()

    def call_later(self, seconds: float, function: Callable[[], object]) -> Cancellable:
        if is_time_frozen():
            return _RealTimer(seconds, function)
        return asyncio.get_running_loop().call_later(seconds, function)

    def call_soon(self, function: Callable[[], object]) -> None:
        asyncio.get_running_loop().call_soon(function)

    def threadsafe(self) -> Callable[[Callable[[], object]], None]:
        return partial(_call_in, asyncio.get_running_loop())

    def future(self) -> Future[Any]:
        return asyncio.get_running_loop().create_future()

    def drive(self, work: Awaitable[Any], ended: Ended) -> Callable[[], object]:
        def done(task: asyncio.Future[Any]) -> None:
            _tasks.discard(task)
            try:
                result = task.result()
            except BaseException as error:
                ended(None, error)
            else:
                ended(result, None)

        task = asyncio.ensure_future(work)
        _tasks.add(task)
        task.add_done_callback(done)
        return task.cancel

    def add_reader(self, descriptor: int, read: Callable[[], None]) -> Callable[[], object]:
        loop = asyncio.get_running_loop()
        try:
            loop.add_reader(descriptor, read)
        except NotImplementedError:
            from uring.utils.runtime.proactor_reader import ProactorReader

            return ProactorReader(loop, descriptor, read).stop
        return partial(loop.remove_reader, descriptor)

    def network(self, ca: str | None, certificate: tuple[str, str] | None = None) -> SocketNetwork:
        return _AsyncioNetwork(self, ca, certificate)

    def stopped_by_sigterm(self, stop: Callable[[], None]) -> AbstractContextManager[None]:
        return sigterm.handled(partial(self.threadsafe(), stop))

    def current_loop(self) -> Hashable:
        # Despite its underscore, _get_running_loop() is documented.  It returns None if no loop is
        # running.
        return asyncio._get_running_loop()

    def has_ended(self, loop: Any) -> bool:
        return loop is not None and loop.is_closed()

    def run_in(self, loop: Any, work: Callable[[], Awaitable[None]]) -> None:
        if loop is not None:
            _call_in(loop, lambda: self.spawn(work()))

    def at_end(self, close: Callable[[], Awaitable[None]]) -> object:
        """Arrange for ``close()`` to be awaited when the loop shuts down.

        ``asyncio.run`` closes all async generators after the tasks have finished.  An async
        generator that awaits ``close()`` in its ``finally`` clause therefore works as a shutdown
        hook.
        """

        async def lasting() -> AsyncIterator[None]:
            try:
                yield
            finally:
                await close()

        if self.current_loop() is None:
            return None
        generator: Any = lasting()
        with suppress(StopIteration):
            generator.asend(None).send(None)
        return generator

    def shielded(self) -> AbstractContextManager[Any]:
        """Return a context manager that shields the current task from anyio's cancel scopes.

        A cancelled scope would otherwise cancel the task again on every loop iteration.
        """
        anyio = sys.modules.get("anyio")
        return nullcontext() if anyio is None else anyio.CancelScope(shield=True)

    def is_cancelling(self) -> bool:
        task = asyncio.current_task()
        return task is not None and task.cancelling() > 0

    def interrupt_on(self, loss: Any) -> Callable[[], bool]:
        """Cancel the current task when ``loss`` resolves, the same way ``asyncio.timeout`` does."""
        task: Any = asyncio.current_task()
        others = task.cancelling()
        is_armed = True
        has_fired = False

        def interrupt(loss: asyncio.Future[Any]) -> None:
            nonlocal has_fired
            if is_armed and not loss.cancelled():
                has_fired = task.cancel()

        def end() -> bool:
            nonlocal is_armed
            is_armed = False
            loss.remove_done_callback(interrupt)
            return has_fired and task.uncancel() <= others

        loss.add_done_callback(interrupt)
        return end


def _call_in(loop: asyncio.AbstractEventLoop, function: Callable[[], object]) -> None:
    with suppress(RuntimeError):  # the loop is closed
        loop.call_soon_threadsafe(function)
