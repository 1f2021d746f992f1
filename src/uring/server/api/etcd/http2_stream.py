"""A request and its response on an HTTP/2 connection."""

from __future__ import annotations

from collections import deque
from typing import Protocol

from uring.core.etcd_protocol import http2_frames as h2
from uring.core.etcd_protocol.http2_frames import Kind, Reason, frame
from uring.request_handlers.client_limits import Limits

# Enum members are slow to look up.
_HEADERS = int(Kind.HEADERS)
_DATA = int(Kind.DATA)


class Connection(Protocol):
    """The attributes and methods of a connection that its streams use."""

    limits: Limits
    window: int
    initial_window: int
    """The bytes that the client accepts now on this connection, and first on each new stream."""
    allowance: int
    """The bytes that may still be sent in this turn, however large the windows are."""
    unsent: int
    """The bytes of responses that wait until the client accepts them."""
    incomplete: int
    """The received bytes of incomplete requests."""
    running: int
    """The number of requests that are being processed, also if the client has cancelled them."""
    reads: int
    """How often data has arrived."""
    is_paused: bool
    """Whether the client does not read."""

    table_update: bytes
    """The beginning of each block of headers."""

    def write(self, data: bytes) -> None: ...

    def flush_if_idle(self) -> None:
        """Send now, and not at the end of this turn, if no other response can follow."""

    def write_data(self, number: int, data: bytes) -> None:
        """Send data that fits into a frame, if possible in the last frame of this stream."""

    def forget(self, stream: Stream) -> None:
        """Remove a stream that has ended."""


class Stream:
    """A request and its response."""

    is_ended = False
    """Whether the response is complete."""
    is_received = False
    """Whether the request is complete."""
    _taken = 0
    """The received bytes that were not yet added to the client's window again."""
    _trailers = b""

    def __init__(self, connection: Connection, number: int) -> None:
        self.connection = connection
        self.number = number
        self.window = connection.initial_window
        """The bytes that the client accepts now on this stream."""
        self._unsent: deque[bytes | memoryview] = deque()

    # -- to override -----------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        """Handle a part of the request."""

    def resumed(self) -> None:
        """Send more: the client has read everything that was sent."""

    def closed(self) -> None:
        """Clean up: the client has cancelled the request, or has disconnected."""

    # -- out -------------------------------------------------------------------------------------

    @property
    def full(self) -> bool:
        """Whether the client does not read."""
        return bool(self._unsent) or self.connection.is_paused

    def write(self, headers: bytes, data: bytes, trailers: bytes = b"") -> None:
        """Send a part of the response.  ``headers`` are for the first, ``trailers`` for the last.

        Both are encoded, without references to the table of the connection.
        """
        if self.is_ended:
            return
        if headers and trailers and self._write_whole(headers, data, trailers):
            return
        if headers:
            self.connection.write(
                frame(
                    Kind.HEADERS,
                    h2.END_HEADERS,
                    self.number,
                    self.connection.table_update + headers,
                )
            )
        if data:
            self._unsent.append(data)
            self.connection.unsent += len(data)
        if trailers:
            self._trailers = trailers
            self.is_ended = True
        self.send_more()

    def _write_whole(self, headers: bytes, data: bytes, trailers: bytes) -> bool:
        """Send a whole response at once if that is possible, as it is for most."""
        connection = self.connection
        number = self.number
        size = len(data)
        fits = size <= self.window and size <= connection.window and size <= h2.FRAME_BYTES
        if not (fits and self.is_received) or connection.table_update:
            return False
        self.is_ended = True
        connection.window -= size
        connection.write(
            frame(_HEADERS, h2.END_HEADERS, number, headers)
            + frame(_DATA, 0, number, data)
            + frame(_HEADERS, h2.END_HEADERS | h2.END_STREAM, number, trailers)
        )
        connection.forget(self)
        return True

    def write_data(self, data: bytes) -> None:
        """Do the same as ``write(b"", data)``, faster, and with fewer frames for small parts."""
        connection = self.connection
        size = len(data)
        fits = size <= self.window and size <= connection.window and size <= h2.FRAME_BYTES
        if self._unsent or self.is_ended or not fits:
            self.write(b"", data)
        else:
            self.window -= size
            connection.window -= size
            connection.write_data(self.number, data)

    def send_more(self) -> None:
        """Send what the client accepts now."""
        connection = self.connection
        unsent = self._unsent
        while unsent:
            data = unsent[0]
            size = min(len(data), self.window, connection.window, h2.FRAME_BYTES)
            if size <= 0 or connection.allowance <= 0:
                return
            if size == len(data):
                unsent.popleft()
            else:
                rest = memoryview(data)
                data = rest[:size]
                unsent[0] = rest[size:]
            self.window -= size
            connection.window -= size
            connection.allowance -= size
            connection.unsent -= size
            connection.write(frame(Kind.DATA, 0, self.number, data))
        if self._trailers:
            trailers = connection.table_update + self._trailers
            end = frame(Kind.HEADERS, h2.END_HEADERS | h2.END_STREAM, self.number, trailers)
            if not self.is_received:
                end += frame(Kind.RST_STREAM, 0, self.number, h2.NUMBER.pack(Reason.NO_ERROR))
            connection.write(end)
            connection.forget(self)

    def drop(self) -> None:
        """Discard the data that was not sent."""
        self.connection.unsent -= sum(map(len, self._unsent))
        self._unsent.clear()
        self.is_ended = True

    # -- in --------------------------------------------------------------------------------------

    def open_window(self, size: int) -> None:
        """Let the client send as much again as it has sent since the last call with ``size``."""
        self._taken += size
        if self._taken > h2.UPDATE_BYTES:
            more = h2.NUMBER.pack(self._taken)
            self.connection.write(frame(Kind.WINDOW_UPDATE, 0, self.number, more))
            self._taken = 0
