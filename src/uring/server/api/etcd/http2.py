"""A minimal HTTP/2 (RFC 9113) server for gRPC.

twisted.web's HTTP/2 support isn't usable, because it can't send the trailers that gRPC requires.
The h2 library is too slow: this implementation handles several times as many calls per second.
Only header compression (HPACK) comes from a library.
"""

import struct
from collections.abc import Callable
from typing import Any, ClassVar

from twisted.internet.interfaces import IDelayedCall, IPushProducer
from twisted.internet.protocol import Protocol, connectionDone
from twisted.python.failure import Failure
from zope.interface import implementer

from uring.core.etcd_protocol import http2_frames as h2
from uring.core.etcd_protocol.http2_frames import Http2Error, Kind, Reason, frame, without_padding
from uring.request_handlers.client_limits import Limits
from uring.server.api.etcd.http2_headers import HeaderDecoder, Headers
from uring.server.api.etcd.http2_stream import Stream, StreamConnection
from uring.server.api.site import UringSite
from uring.utils.reactor.fair_share import TurnTaking
from uring.utils.reactor.sockets import write_now

TURN_BYTES = 4 << 20
"""The maximum number of response bytes written to the transport in one flush.  The transport copies
the data twice, so a large response would block the reactor without this limit."""
EMPTY_FRAMES_MAX = 8
"""The maximum number of empty CONTINUATION frames in one header block."""
HEADER_TABLE_SIZE = 1
NO_TABLE = b"\x20"
"""An HPACK instruction that sets the dynamic table's size to 0.  If a client limits that size, the
server must confirm the limit (RFC 7541, 4.2).  Our responses never use the table, so we always
confirm with 0."""
PONG_SECONDS = 0.1
"""The minimum interval between ping acknowledgements.  To estimate bandwidth, gRPC clients ping
after every response unless a ping is still unacknowledged.  Delaying the acknowledgements therefore
reduces the number of pings."""


@implementer(IPushProducer)
class Http2Protocol(TurnTaking, Protocol):
    """One client's HTTP/2 connection.  ``StreamConnection`` documents its public attributes."""

    transport: Any

    def __init__(
        self,
        site: UringSite,
        make_stream: Callable[[StreamConnection, int, Headers], Stream],
    ) -> None:
        self.site = site
        self.turns = site.turns
        self.limits: Limits = site.limits
        self.is_paused = False
        self.window = 65_535
        self.initial_window = 65_535
        self.allowance = TURN_BYTES
        self.unsent = 0
        self.incomplete = 0
        self.running = 0
        self.reads = 0
        self.table_update = b""
        self._make_stream = make_stream
        self._streams: dict[int, Stream] = {}
        self._last = 0
        """The highest stream ID that the client has opened."""
        self._partial = b""
        """The beginning of a frame."""
        self._is_greeted = False
        self._is_closing = False
        self._out: list[bytes] = []
        """The frames to send in one write at the end of this reactor iteration."""
        self._data: list[bytes] = []
        self._data_number = self._data_size = 0
        """The chunks (``_data``), stream ID (``_data_number``) and size (``_data_size``) of the
        unfinished DATA frame.  More data for the same stream is appended to this frame.  The frame
        is sent after those in ``_out``."""
        self._empty_frames = 0
        self._headers: tuple[int, int, bytes] | None = None
        """The (stream ID, flags, data) of a header block that is waiting for a
        CONTINUATION frame."""
        self._decoder = HeaderDecoder()
        self._taken = 0
        self._heard = site.clock.seconds()
        self._is_pinged = False
        self._pongs: list[bytes] = []
        """The pending ping acknowledgements, which :attr:`_pong_call` sends together."""
        self._pong_call: IDelayedCall | None = None
        self._next_pong = 0.0

    def connectionMade(self) -> None:
        self.transport.registerProducer(self, True)
        self.site.channels.add(self)  # type: ignore[arg-type] # it only needs the same methods
        settings = ((h2.MAX_STREAMS, self.limits.in_flight), (h2.INITIAL_WINDOW, h2.WINDOW_BYTES))
        payload = b"".join(h2.SETTING.pack(*setting) for setting in settings)
        more = h2.NUMBER.pack(h2.WINDOW_BYTES - 65_535)
        self.write(frame(Kind.SETTINGS, 0, 0, payload) + frame(Kind.WINDOW_UPDATE, 0, 0, more))

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = 0
        self.site.channels.discard(self)  # type: ignore[arg-type]
        if self._pong_call is not None:
            self._pong_call.cancel()
        streams = list(self._streams.values())
        self._streams = {}
        for stream in streams:
            stream.drop()
            stream.closed()

    def forget(self, stream: Stream) -> None:
        self._streams.pop(stream.number, None)

    # -- out -------------------------------------------------------------------------------------

    def write(self, data: bytes) -> None:
        if self._data:
            self._end_frame()
        elif not self._out:
            self.site.websockets.flush_later(self)
        self._out.append(data)

    def write_data(self, number: int, data: bytes) -> None:
        if not self._data:
            if not self._out:
                self.site.websockets.flush_later(self)
        elif number != self._data_number or self._data_size + len(data) > h2.FRAME_BYTES:
            self._end_frame()
        self._data.append(data)
        self._data_number = number
        self._data_size += len(data)

    def _end_frame(self) -> None:
        self._out.append(frame(Kind.DATA, 0, self._data_number, b"".join(self._data)))
        self._data = []
        self._data_size = 0

    def flush_if_idle(self) -> None:
        if not self.running:
            self._flush()

    def _flush(self) -> None:
        if self._data:
            self._end_frame()
        out, self._out = self._out, []
        if self.connected and out:
            write_now(self.transport, b"".join(out))
            self._renew_allowance()

    def _renew_allowance(self) -> None:
        if not (self.is_paused or self._is_closing):
            was_used_up = self.allowance <= 0
            self.allowance = TURN_BYTES
            if was_used_up:
                self._send_more(list(self._streams.values()))

    def pauseProducing(self) -> None:
        """Stop reading requests while the client isn't reading its responses."""
        self.is_paused = True
        self._regulate()

    def resumeProducing(self) -> None:
        self.is_paused = False
        self._regulate()
        self._renew_allowance()
        for stream in list(self._streams.values()):
            if not stream.full:
                stream.resumed()

    def stopProducing(self) -> None:
        """Do nothing, because connectionLost() is called next and cleans up."""

    def _regulate(self) -> None:
        if self.is_paused or self._is_queued:
            self.transport.pauseProducing()
        else:
            self.transport.resumeProducing()

    def loseConnection(self) -> None:
        """Send GOAWAY to tell the client to stop sending requests, and close the connection."""
        self._close(Reason.NO_ERROR, "")

    def _close(self, code: Reason, reason: str) -> None:
        if not self._is_closing:
            self._is_closing = True
            payload = h2.NUMBER.pack(self._last) + h2.NUMBER.pack(code) + reason.encode()
            self.write(frame(Kind.GOAWAY, 0, 0, payload))
            self._flush()
            # A TLS transport doesn't close while a producer is registered.
            self.transport.unregisterProducer()
            self.transport.loseConnection()

    # -- time ------------------------------------------------------------------------------------

    def check(self, now: float, limits: Limits) -> None:
        """Enforce the timeouts.  Ping a client that has sent nothing for a while.

        Close the connection if the ping times out, or if it has been idle with no open streams.
        """
        silent = now - self._heard
        if self._is_closing or (self._is_pinged and silent >= 2 * limits.ping_seconds):
            self.transport.abortConnection()
        elif not self._streams and silent >= limits.idle_seconds:
            self._close(Reason.NO_ERROR, "idle")
        elif self._streams and silent >= limits.ping_seconds and not self._is_pinged:
            self._is_pinged = True
            self.write(frame(Kind.PING, 0, 0, bytes(8)))

    # -- in --------------------------------------------------------------------------------------

    def dataReceived(self, data: bytes) -> None:
        self._heard = self.site.now
        self._is_pinged = False
        self.reads += 1
        self._take_turn(data)

    def _parse(self, data: bytes) -> bytes:
        data, self._partial = self._partial + data, b""
        try:
            return b"" if self._is_closing else self._parse_frames(data)
        except Http2Error as error:
            self._close(error.code, str(error))
            return b""

    def _parse_frames(self, data: bytes) -> bytes:
        position = 0
        if not self._is_greeted:
            if len(data) < len(h2.PREFACE):
                self._partial = data
                return b""
            if not data.startswith(h2.PREFACE):
                raise Http2Error(Reason.PROTOCOL_ERROR, "this is not HTTP/2")
            self._is_greeted = True
            position = len(h2.PREFACE)
        received = len(data)
        handlers = self._HANDLERS
        try:
            while position + h2.HEAD_BYTES <= received:
                high, low, kind, flags, number = h2.HEAD.unpack_from(data, position)
                start = position + h2.HEAD_BYTES
                size = high << 8 | low
                if size > h2.FRAME_BYTES:
                    raise Http2Error(Reason.FRAME_SIZE_ERROR, "the frame is too large")
                if start + size > received:
                    break
                position = start + size
                number &= h2.NUMBER_MAX
                if self._headers is not None:
                    self._check_continuation(kind, number, self._headers[0])
                if kind in handlers:  # Unknown frame types are extensions, and are ignored.
                    handlers[kind](self, flags, number, data[start:position])
                if position < received and self.turns.is_over:
                    return data[position:]
        except struct.error, IndexError:
            raise Http2Error(Reason.FRAME_SIZE_ERROR, "the frame has a wrong size") from None
        self._partial = data[position:]
        return b""

    def _check_continuation(self, kind: int, number: int, expected: int) -> None:
        if kind != Kind.CONTINUATION or number != expected:
            raise Http2Error(Reason.PROTOCOL_ERROR, "headers are interrupted by another frame")

    def _on_headers(self, flags: int, number: int, payload: bytes) -> None:
        if flags & h2.PADDED:
            payload = without_padding(payload)
        if flags & h2.WITH_PRIORITY:
            payload = payload[5:]
        if not flags & h2.END_HEADERS:
            self._headers = (number, flags, payload)
            return
        self._empty_frames = 0
        # Decode the headers even if they won't be used, because decoding can update the HPACK
        # table.
        headers = self._decoder.decode(payload)
        if number in self._streams:  # Headers on an open stream are trailers.
            self._on_data(h2.END_STREAM, number, b"")
        elif number <= self._last or number % 2 == 0:
            raise Http2Error(Reason.PROTOCOL_ERROR, "the number of the stream is wrong")
        else:
            self._last = number
            if max(len(self._streams), self.running) >= self.limits.in_flight:
                self.write(frame(Kind.RST_STREAM, 0, number, h2.NUMBER.pack(Reason.REFUSED_STREAM)))
                return
            stream = self._make_stream(self, number, headers)
            if not stream.is_ended:  # The stream's constructor may have rejected the call.
                self._streams[number] = stream
                if flags & h2.END_STREAM:
                    self._on_data(h2.END_STREAM, number, b"")

    def _on_continuation(self, flags: int, number: int, payload: bytes) -> None:
        if self._headers is None:
            raise Http2Error(Reason.PROTOCOL_ERROR, "there are no headers to continue")
        _, first_flags, begun = self._headers
        self._headers = None
        self._empty_frames += not payload
        if self._empty_frames > EMPTY_FRAMES_MAX:
            raise Http2Error(Reason.PROTOCOL_ERROR, "the headers have too many empty frames")
        if len(begun) + len(payload) > h2.HEADER_BYTES_MAX:
            raise Http2Error(Reason.ENHANCE_YOUR_CALM, "the headers are too long")
        self._on_headers(
            flags & h2.END_HEADERS | first_flags & h2.END_STREAM, number, begun + payload
        )

    def _on_data(self, flags: int, number: int, payload: bytes) -> None:
        if number > self._last or not number:
            raise Http2Error(Reason.PROTOCOL_ERROR, "data for a stream that does not exist")
        size = len(payload)
        self._taken += size
        if self._taken > h2.UPDATE_BYTES:
            self.write(frame(Kind.WINDOW_UPDATE, 0, 0, h2.NUMBER.pack(self._taken)))
            self._taken = 0
        stream = self._streams.get(number)
        if stream is not None:
            if flags & h2.END_STREAM:
                stream.is_received = True
            else:
                stream.open_window(size)
            stream.received(without_padding(payload) if flags & h2.PADDED else payload)

    def _on_reset(self, flags: int, number: int, payload: bytes) -> None:
        stream = self._streams.pop(number, None)
        if stream is not None:
            stream.drop()
            stream.closed()

    def _on_settings(self, flags: int, number: int, payload: bytes) -> None:
        if flags & h2.ACK:
            return
        for name, value in h2.SETTING.iter_unpack(payload):
            if name == h2.INITIAL_WINDOW:
                change = value - self.initial_window
                self.initial_window = value
                for stream in self._streams.values():
                    stream.window += change
                self._check_window(value)
            elif name == HEADER_TABLE_SIZE:
                self.table_update = NO_TABLE
        self.write(frame(Kind.SETTINGS, h2.ACK, 0))
        self._send_more(list(self._streams.values()))

    def _on_ping(self, flags: int, number: int, payload: bytes) -> None:
        if not flags & h2.ACK:
            self._pongs.append(frame(Kind.PING, h2.ACK, 0, payload))
            wait = self._next_pong - self.site.clock.seconds()
            if wait <= 0:
                self._answer_pings()
            elif self._pong_call is None:
                self._pong_call = self.site.clock.callLater(wait, self._answer_pings)

    def _answer_pings(self) -> None:
        if self._pong_call is not None and self._pong_call.active():
            self._pong_call.cancel()
        self._pong_call = None
        self._next_pong = self.site.clock.seconds() + PONG_SECONDS
        pongs, self._pongs = self._pongs, []
        self.write(b"".join(pongs))

    def _on_window_update(self, flags: int, number: int, payload: bytes) -> None:
        (more,) = h2.NUMBER.unpack(payload)
        if not number:
            self.window += more
            self._check_window(self.window)
            if self.unsent:
                self._send_more(list(self._streams.values()))
        elif number in self._streams:
            stream = self._streams[number]
            stream.window += more
            self._check_window(stream.window)
            self._send_more([stream])

    def _check_window(self, window: int) -> None:
        if window > h2.NUMBER_MAX:
            raise Http2Error(Reason.FLOW_CONTROL_ERROR, "the window is too large")

    def _send_more(self, streams: list[Stream]) -> None:
        """Send the data that flow control was holding back on ``streams``."""
        for stream in streams:
            if self.window <= 0:
                return
            if stream._unsent:
                stream.send_more()
                if not stream.full:
                    stream.resumed()

    def _on_push(self, flags: int, number: int, payload: bytes) -> None:
        raise Http2Error(Reason.PROTOCOL_ERROR, "clients cannot push")

    _HANDLERS: ClassVar[dict[int, Callable[[Http2Protocol, int, int, bytes], None]]] = {
        Kind.DATA: _on_data,
        Kind.HEADERS: _on_headers,
        Kind.RST_STREAM: _on_reset,
        Kind.SETTINGS: _on_settings,
        Kind.PUSH_PROMISE: _on_push,
        Kind.PING: _on_ping,
        Kind.WINDOW_UPDATE: _on_window_update,
        Kind.CONTINUATION: _on_continuation,
    }
