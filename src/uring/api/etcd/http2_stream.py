"""A request and its response on an HTTP/2 connection."""

from __future__ import annotations

from collections import deque
from typing import Protocol

from uring.api.client_limits import Limits
from uring.etcd_protocol.http2_frames import (
    END_HEADERS,
    END_STREAM,
    FRAME_BYTES,
    NUMBER,
    UPDATE_BYTES,
    Kind,
    Reason,
    frame,
)


class Connection(Protocol):
    """The attributes and methods of a connection that its streams use."""

    limits: Limits
    window: int
    initial_window: int
    """The bytes that the client accepts now on this connection, and first on each new stream."""
    unsent: int
    """The bytes of responses that wait until the client accepts them."""
    incomplete: int
    """The received bytes of incomplete requests."""
    running: int
    """The number of requests that are being processed, also if the client has cancelled them."""
    is_paused: bool
    """Whether the client does not read."""

    def write(self, data: bytes) -> None: ...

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
        if headers:
            self.connection.write(frame(Kind.HEADERS, END_HEADERS, self.number, headers))
        if data:
            self._unsent.append(data)
            self.connection.unsent += len(data)
        if trailers:
            self._trailers = trailers
            self.is_ended = True
        self.send_more()

    def send_more(self) -> None:
        """Send what the client accepts now."""
        connection, unsent = self.connection, self._unsent
        while unsent:
            data = unsent[0]
            size = min(len(data), self.window, connection.window, FRAME_BYTES)
            if size <= 0:
                return
            if size == len(data):
                unsent.popleft()
            else:
                rest = memoryview(data)
                data, unsent[0] = rest[:size], rest[size:]
            self.window -= size
            connection.window -= size
            connection.unsent -= size
            connection.write(frame(Kind.DATA, 0, self.number, data))
        if self._trailers:
            end = frame(Kind.HEADERS, END_HEADERS | END_STREAM, self.number, self._trailers)
            if not self.is_received:
                end += frame(Kind.RST_STREAM, 0, self.number, NUMBER.pack(Reason.NO_ERROR))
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
        if self._taken > UPDATE_BYTES:
            more = NUMBER.pack(self._taken)
            self.connection.write(frame(Kind.WINDOW_UPDATE, 0, self.number, more))
            self._taken = 0
