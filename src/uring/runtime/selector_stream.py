"""A connection in the event loop of the blocking client."""

from __future__ import annotations

import socket
from functools import partial
from selectors import EVENT_READ, EVENT_WRITE

from uring.runtime.network import Receiver
from uring.runtime.selector_loop import SelectorLoop

_READ_BYTES = 1 << 16
_WRITE_BYTES = 1 << 18


class SelectorStream:
    """See :class:`uring.runtime.network.Stream`."""

    def __init__(self, loop: SelectorLoop, sock: socket.socket, receiver: Receiver) -> None:
        self._loop, self._socket, self._receiver = loop, sock, receiver
        self._unsent = bytearray()
        self._events = EVENT_READ
        self._is_open = True
        sock.setblocking(False)
        loop.watch(sock, self._events, self._on_ready)

    def write(self, data: bytes) -> None:
        if self._is_open:
            self._unsent += data
            if self._events == EVENT_READ:
                self._send()

    def abort(self, error: Exception | None = None) -> None:
        if self._is_open:
            self._is_open = False
            self._loop.unwatch(self._socket)
            self._socket.close()
            self._loop.call_soon(partial(self._receiver.connection_lost, error))

    close = abort

    def _on_ready(self, events: int) -> None:
        if events & EVENT_WRITE and self._is_open:
            self._send()
        if events & EVENT_READ and self._is_open:
            try:
                data = self._socket.recv(_READ_BYTES)
            except BlockingIOError:
                return
            except OSError as error:
                self.abort(error)
                return
            if data:
                self._receiver.data_received(data)
            else:
                self.abort()

    def _send(self) -> None:
        try:
            while self._unsent:
                del self._unsent[: self._socket.send(self._unsent[:_WRITE_BYTES])]
        except BlockingIOError:
            pass
        except OSError as error:
            self.abort(error)
            return
        except BaseException:  # after a signal, it is unknown what was sent
            self.abort()
            raise
        events = EVENT_READ | EVENT_WRITE if self._unsent else EVENT_READ
        if events != self._events:
            self._events = events
            self._loop.watch(self._socket, events, self._on_ready)
