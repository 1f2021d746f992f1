"""An HTTP/2 stream, which carries one request and its response."""

import struct
from collections import deque
from typing import Protocol

from uring.core.etcd_protocol import http2_frames as h2
from uring.core.etcd_protocol.http2_frames import Kind, Reason, frame
from uring.request_handlers.client_limits import Limits

# Frame types as plain ints for the hot path, because looking up enum members is slow.
_HEADERS = int(Kind.HEADERS)
_DATA = int(Kind.DATA)
_head = struct.Struct(">LBL").pack
"""Packs the start of a frame: its size and type as one number, its flags, and its stream."""


class StreamConnection(Protocol):
    """The interface that a connection provides to its streams."""

    limits: Limits
    window: int
    initial_window: int
    """Flow control windows for sending, in bytes.  ``window`` is the connection's current window,
    and ``initial_window`` is the window that each new stream starts with."""
    allowance: int
    """How many more bytes may be sent before the next flush.  This limit applies in addition to the
    flow control windows."""
    unsent: int
    """The total size in bytes of the response data that is queued on this connection's streams."""
    incomplete: int
    """The total size in bytes of partially received requests."""
    running: int
    """The number of requests being processed, including those that the client has cancelled."""
    reads: int
    """A counter that increases whenever the connection receives data.  Streams use it to tell in
    which order requests arrived."""
    is_paused: bool
    """Whether the transport's send buffer is full because the client isn't reading."""

    table_update: bytes
    """The HPACK table size update to put at the start of each header block, or empty."""

    def write(self, data: bytes) -> None: ...

    def flush_if_idle(self) -> None:
        """Send the buffered frames immediately if no request is being processed.

        Otherwise, they are sent at the end of this reactor iteration.
        """

    def write_data(self, number: int, data: bytes) -> None:
        """Send ``data``, which must fit in one frame.

        If possible, it is appended to the pending DATA frame of stream ``number``.
        """

    def forget(self, stream: Stream) -> None:
        """Remove a finished stream from the connection."""


class Stream:
    """One request and its response.  Subclasses implement the request handling."""

    is_ended = False
    """Whether the whole response has been written, or the stream was dropped."""
    is_received = False
    """Whether the whole request has been received."""
    _taken = 0
    """The number of bytes received since the last WINDOW_UPDATE for this stream."""
    _trailers = b""

    def __init__(self, connection: StreamConnection, number: int) -> None:
        self.connection = connection
        self.number = number
        self.window = connection.initial_window
        """This stream's flow control window: how many more bytes may be sent."""
        self._unsent: deque[bytes | memoryview] = deque()

    # -- to override -----------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        """Called with each chunk of the request body."""

    def resumed(self) -> None:
        """Called when the client has read all pending data, so more can be sent."""

    def closed(self) -> None:
        """Called when the client cancels the request or disconnects."""

    # -- out -------------------------------------------------------------------------------------

    @property
    def full(self) -> bool:
        """Whether sending is blocked because the client isn't reading fast enough."""
        return bool(self._unsent) or self.connection.is_paused

    def write(self, headers: bytes, data: bytes, trailers: bytes = b"") -> None:
        """Send part of the response.

        Pass ``headers`` with the first part and ``trailers`` with the last part.  Headers and
        trailers must already be HPACK-encoded, without references to the connection's dynamic
        table.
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
        """Try to send a complete response in one write, and return whether that was possible.

        This fast path covers most responses.
        """
        connection = self.connection
        number = self.number
        size = len(data)
        fits = size <= self.window and size <= connection.window and size <= h2.FRAME_BYTES
        if not (fits and self.is_received) or connection.table_update:
            return False
        self.is_ended = True
        connection.window -= size
        first = _head(len(headers) << 8 | _HEADERS, h2.END_HEADERS, number)
        last = _head(len(trailers) << 8 | _HEADERS, h2.END_HEADERS | h2.END_STREAM, number)
        middle = _head(size << 8 | _DATA, 0, number)
        connection.write(b"".join((first, headers, middle, data, last, trailers)))
        connection.forget(self)
        return True

    def write_data(self, data: bytes) -> None:
        """Like ``write(b"", data)``, but faster, and it merges small writes into one frame."""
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
        """Send as much queued data as flow control allows, followed by any trailers."""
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
        """Discard any unsent data, and mark the stream as ended."""
        self.connection.unsent -= sum(map(len, self._unsent))
        self._unsent.clear()
        self.is_ended = True

    # -- in --------------------------------------------------------------------------------------

    def open_window(self, size: int) -> None:
        """Count ``size`` received bytes, and send a WINDOW_UPDATE once enough have accumulated."""
        self._taken += size
        if self._taken > h2.UPDATE_BYTES:
            more = h2.NUMBER.pack(self._taken)
            self.connection.write(frame(Kind.WINDOW_UPDATE, 0, self.number, more))
            self._taken = 0
