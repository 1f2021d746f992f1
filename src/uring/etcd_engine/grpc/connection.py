"""An HTTP/2 connection (RFC 9113) to one etcd member.  Each gRPC call is one stream."""

import ssl
import struct
from collections.abc import Callable
from functools import lru_cache, partial
from typing import Any
from urllib.parse import unquote

import hpack
from attrs import define, field

from uring.core.etcd_protocol import http2_frames as h2
from uring.core.etcd_protocol.http2_frames import NUMBER, frame
from uring.etcd_engine.grpc.errors import CallFailed, Kind
from uring.etcd_engine.grpc.methods import Method
from uring.utils.runtime.base import Cancellable, Condition, Runtime, resolve
from uring.utils.runtime.endpoints import SECURE, host_and_port
from uring.utils.runtime.errors import TlsFailed, TlsNotSpoken, Unreachable, standard_tls_failure
from uring.utils.runtime.frames import FrameDecoder
from uring.utils.runtime.network import Network, Receiver, Stream
from uring.utils.runtime.tls_contexts import renewable_context
from uring.utils.runtime.tls_stream import TlsStream

CHECK_SECONDS = 0.1
"""How often a shared timer checks the calls' deadlines, in seconds.

A separate timer for each call would be too expensive.
"""
BUSY_SECONDS = 0.5
"""For this many seconds after a large frame has arrived, no call times out.

The calls' responses may just be queued behind the large message.
"""
BUSY_SECONDS_MAX = 30.0
"""The most by which large frames can extend one call's deadline in total."""
_FIRST_WINDOW = 65_535
_LARGE_BYTES = h2.FRAME_BYTES // 2
_PREFIX = struct.Struct(">BL")
"""The header of each gRPC message: a compression flag and the message's length."""
_DATA = int(h2.Kind.DATA)
_HEADERS = int(h2.Kind.HEADERS)
_HELLO = (
    h2.PREFACE
    + frame(h2.Kind.SETTINGS, 0, 0, h2.SETTING.pack(h2.INITIAL_WINDOW, h2.WINDOW_BYTES))
    + frame(h2.Kind.WINDOW_UPDATE, 0, 0, NUMBER.pack(h2.NUMBER_MAX - _FIRST_WINDOW))
)

_WITHOUT_TLS = (
    "to send everything unencrypted, including any password, start the address with "
    'etcd+http://, or with http:// if it is a HOST:PORT of "uring copy"'
)


class Dialer:
    """Opens connections to etcd members, using TLS and ALPN for secure endpoints.

    Each new connection picks up renewed certificate files.  The constructor raises ValueError if
    the files are unusable.
    """

    def __init__(
        self, network: Network, ca: str | None, certificate: tuple[str, str] | None
    ) -> None:
        self.network = network
        self._contexts = renewable_context(ca, certificate) if ca or certificate else None

    async def connect(
        self, endpoint: str, receiver: Receiver, timeout: float, protocol: str = "http/1.1"
    ) -> Stream:
        """Open a connection, offering ``protocol`` through ALPN.

        Raise Unreachable if connecting fails.  If the TLS handshake fails afterwards,
        ``receiver.connection_lost`` is called with an SSLError.
        """
        if not endpoint.startswith(SECURE):
            return await self.network.connect(endpoint, receiver, timeout)
        secure = TlsStream(self._newest_context(protocol), host_and_port(endpoint)[0], receiver)
        secure.begin(await self.network.connect(endpoint.removeprefix(SECURE), secure, timeout))
        return secure

    def _newest_context(self, protocol: str) -> ssl.SSLContext:
        # Load the system's CA certificates only when they are needed, because that is slow.
        if self._contexts is None:
            self._contexts = renewable_context(None, None)
        context = self._contexts.current()
        context.set_alpn_protocols([protocol])
        return context


@lru_cache(maxsize=256)
def _header_block(endpoint: str, method: str, token: str) -> bytes:
    """Return a call's HPACK-encoded headers.

    The encoding does not use HPACK's dynamic table, so it can be cached and reused on any
    connection.
    """
    headers = {
        ":method": "POST",
        ":scheme": "https" if endpoint.startswith(SECURE) else "http",
        ":path": f"/etcdserverpb.{method}",
        ":authority": endpoint.removeprefix(SECURE),
        "content-type": "application/grpc",
        "te": "trailers",
    }
    if method != "Maintenance/Status":
        # Ask a member without a leader to refuse the call immediately, rather than block.
        headers["hasleader"] = "true"
    if token:
        headers["token"] = token
    return hpack.Encoder().encode([(*each, True) for each in headers.items()], huffman=False)


@define(eq=False)
class ClientCall:
    """One gRPC call, which is one HTTP/2 stream.

    When the call ends, ``on_end`` receives the failure, or None on success.  ``on_end`` is not
    called after :meth:`GrpcConnection.cancel`.
    """

    on_message: Callable[[bytes], object]
    on_end: Callable[[CallFailed | None], object]
    deadline: float = float("inf")
    can_move: bool = True
    """Whether the call can safely be abandoned and retried on another member."""
    is_paused: bool = field(default=False, init=False)
    """If True, received messages are buffered until :meth:`GrpcConnection.resume` is called."""
    number: int = field(default=0, init=False)
    window: int = field(default=0, init=False)
    unsent: memoryview = field(default=memoryview(b""), init=False)
    is_last: bool = field(default=False, init=False)
    """Whether to set END_STREAM on the last frame of the unsent data."""
    unread: FrameDecoder = field(factory=lambda: FrameDecoder(1 << 32, has_flags=True), init=False)
    unacknowledged: int = field(default=0, init=False)


class GrpcConnection:
    """An HTTP/2 client connection.  Implements :class:`uring.utils.runtime.network.Receiver`."""

    _stream: Stream

    def __init__(self, runtime: Runtime, endpoint: str) -> None:
        self.endpoint = endpoint
        self.is_usable = False
        """Whether new calls can be started on this connection."""
        self.is_connected = False
        self._runtime = runtime
        self._changed = Condition(runtime)
        self._calls: dict[int, ClientCall] = {}
        self._number = -1
        self._streams_max = h2.NUMBER_MAX
        self._window = self._stream_window = _FIRST_WINDOW
        self._unacknowledged = 0
        self._has_settings = False
        self._is_ending = False
        self._problem: BaseException | str | None = None
        self._unread = b""
        self._unsent: list[bytes] = []
        self._block = b""
        """The fragments of the current header block that have arrived so far."""
        self._block_flags = 0
        self._decoder = hpack.Decoder()
        self._decoded: dict[bytes, dict[str, str]] = {}
        """A cache of decoded header blocks, valid until the HPACK dynamic table changes."""
        self._timer: Cancellable | None = None
        self._busy_until = 0.0

    async def open(self, dialer: Dialer, timeout: float) -> None:
        """Connect, and wait for the server's SETTINGS frame, which shows that it speaks HTTP/2.

        Raise Unreachable if connecting fails, or if the frame does not arrive in time.  No call is
        sent before the frame arrives, so such a failure never leaves a call's outcome unknown.
        """
        # Set this before connecting, because connection_lost() may be called immediately.
        self.is_connected = True
        try:
            self._stream = await dialer.connect(self.endpoint, self, timeout, "h2")
        except BaseException:
            self.is_connected = False
            raise
        try:
            self._stream.write(_HELLO)
            await self._changed.until(
                lambda: self._has_settings or self._problem or not self.is_connected, timeout
            )
            if not (self._has_settings and self.is_connected):
                raise self._why_not_open()
        except BaseException:
            self._stream.abort()
            raise
        self.is_usable = not self._is_ending

    def _why_not_open(self) -> Unreachable:
        problem = self._problem
        where = self.endpoint
        if isinstance(problem, ssl.SSLError):
            if "ALERT" in (problem.reason or ""):
                advice = "add cert=FILE&key=FILE to the address, with a certificate that it trusts"
                return TlsFailed(f"{where} has refused the connection ({problem.reason}); {advice}")
            failure = standard_tls_failure(where, problem)
            if isinstance(failure, TlsNotSpoken):
                return TlsNotSpoken(
                    f"{where.removeprefix(SECURE)} does not speak TLS; {_WITHOUT_TLS}"
                )
            return failure or Unreachable(f"{where} ({problem})")
        if isinstance(problem, str):
            return Unreachable(f"{where} ({problem})")
        if self.is_connected:
            return Unreachable(f"{where} (no answer)")
        question = "does it require TLS?"
        if where.startswith(SECURE):
            question = f"does it require a certificate?  If it does not speak TLS, {_WITHOUT_TLS}"
        return Unreachable(f"{where} (it has closed the connection; {question})")

    @property
    def has_room(self) -> bool:
        return self.is_usable and len(self._calls) < self._streams_max

    # -- calls -----------------------------------------------------------------------------------

    def start(
        self, call: ClientCall, method: str, token: str, message: bytes, is_last: bool
    ) -> None:
        self._number = call.number = self._number + 2
        self._calls[call.number] = call
        call.window = self._stream_window
        if self._number >= h2.NUMBER_MAX - 2:
            self.retire()
        block = _header_block(self.endpoint, method, token)
        self._unsent.append(frame(_HEADERS, h2.END_HEADERS, call.number, block))
        self._check_soon()
        self.send(call, message, is_last)

    async def exchange(
        self,
        method: Method[Any],
        token: str,
        data: bytes,
        limit: float,
        can_move: bool,
    ) -> tuple[list[bytes], CallFailed | None]:
        """Send one request.  Return the response messages, and the failure or None."""
        ended = self._runtime.future()
        messages = list[bytes]()

        def received(message: bytes) -> None:
            messages.append(message)
            self.half_close(call)

        call = ClientCall(
            received, partial(resolve, ended), self._runtime.seconds() + limit, can_move
        )
        try:
            self.start(call, method.name, token, data, is_last=not method.is_stream)
            failure = await ended
        finally:
            self.cancel(call)
        # etcd's gRPC proxy ends a stream with an error even after a successful response, so ignore
        # the failure if a response has arrived.
        return messages, None if method.is_stream and messages else failure

    def send(self, call: ClientCall, message: bytes, is_last: bool = False) -> None:
        if call.number in self._calls:
            call.unsent = memoryview(
                b"".join((call.unsent, _PREFIX.pack(0, len(message)), message))
            )
            call.is_last = is_last
            self._frame(call)
            self._flush()

    def half_close(self, call: ClientCall) -> None:
        """Close the request side of a call.  All its request data must already have been sent."""
        if call.number in self._calls and not call.is_last:
            call.is_last = True
            self._unsent.append(frame(_DATA, h2.END_STREAM, call.number, b""))
            self._flush()

    def resume(self, call: ClientCall) -> None:
        if call.is_paused:
            call.is_paused = False
            self._deliver(call)

    def cancel(self, call: ClientCall) -> None:
        if self._calls.pop(call.number, None) is not None:
            self._reset(call)
            self._close_if_idle()

    def interrupt(self, reason: str) -> None:
        """Abort the calls that can be retried on another member."""
        for call in [each for each in self._calls.values() if each.can_move]:
            self._give_up(call, reason)

    def retire(self) -> None:
        """Accept no new calls, and close the connection when the last call has finished."""
        self.is_usable = False
        self._is_ending = True
        self._close_if_idle()

    def close(self) -> None:
        """Close the connection immediately, failing all calls in flight."""
        self._abort("it was closed")

    async def until_closed(self) -> None:
        await self._changed.until(lambda: not self.is_connected)

    def _give_up(self, call: ClientCall, reason: str) -> None:
        if call.number in self._calls:
            self.cancel(call)
            call.on_end(CallFailed(reason, Kind.IN_DOUBT))

    def _end(self, call: ClientCall, failure: CallFailed | None) -> None:
        if self._calls.pop(call.number, None) is not None:
            if call.unsent or not call.is_last:
                self._reset(call)
            self._close_if_idle()
            call.on_end(failure)

    def _reset(self, call: ClientCall) -> None:
        self._send_later(frame(h2.Kind.RST_STREAM, 0, call.number, NUMBER.pack(h2.Reason.CANCEL)))

    def _close_if_idle(self) -> None:
        if self._is_ending and not self._calls:
            self.close()

    def _abort(self, reason: str) -> None:
        self.is_usable = False
        if self.is_connected and self._problem is None:
            self._problem = reason
            self._stream.abort()
            self._changed.notify()

    def _check_soon(self) -> None:
        if self._timer is None and self.is_connected:
            self._timer = self._runtime.call_later(CHECK_SECONDS, self._check)

    def _check(self) -> None:
        """Flush deferred frames.  If a call has timed out, fail it and retire the connection."""
        self._timer = None
        now = self._runtime.seconds()
        self._flush()
        due = now - BUSY_SECONDS_MAX if now < self._busy_until else now
        if late := [each for each in self._calls.values() if each.deadline <= due]:
            self.retire()
            for call in late:
                self._give_up(call, "no answer in time")
            self.interrupt("no answer in time")
        if any(each.deadline != float("inf") for each in self._calls.values()):
            self._check_soon()

    # -- sending ---------------------------------------------------------------------------------

    def _frame(self, call: ClientCall) -> None:
        """Queue as much of the call's unsent data as the flow control windows allow."""
        while (size := min(len(call.unsent), h2.FRAME_BYTES, call.window, self._window)) > 0:
            piece = call.unsent[:size]
            call.unsent = call.unsent[size:]
            flags = h2.END_STREAM if call.is_last and not call.unsent else 0
            self._unsent.append(frame(_DATA, flags, call.number, piece))
            call.window -= size
            self._window -= size

    def _send_later(self, data: bytes) -> None:
        """Queue a frame to go out with the next write, because a separate write is expensive."""
        self._unsent.append(data)
        self._check_soon()

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        if unsent and self.is_connected and self._problem is None:
            self._stream.write(b"".join(unsent))

    # -- receiving -------------------------------------------------------------------------------

    def data_received(self, data: bytes) -> None:
        data = self._unread + data
        position = 0
        try:
            while len(data) - position >= h2.HEAD_BYTES and self._problem is None:
                high, low, kind, flags, number = h2.HEAD.unpack_from(data, position)
                size = high << 8 | low
                start = position + h2.HEAD_BYTES
                if size > h2.FRAME_BYTES or not (self._has_settings or kind == h2.Kind.SETTINGS):
                    raise h2.Http2Error(h2.Reason.PROTOCOL_ERROR, "it is not HTTP/2")
                if start + size > len(data):
                    break
                position = start + size
                self._handle(kind, flags, number & h2.NUMBER_MAX, data[start:position])
        except (h2.Http2Error, hpack.HPACKError, struct.error, IndexError, UnicodeError) as error:
            self._abort(f"it does not speak gRPC as etcd does: {error}")
        self._unread = data[position:]

    def connection_lost(self, error: BaseException | None) -> None:
        self.is_connected = False
        self.is_usable = False
        self._problem = self._problem or error
        if self._timer is not None:
            self._timer.cancel()
        calls, self._calls = self._calls, {}
        reason = self._problem if isinstance(self._problem, str) else "the connection was lost"
        for call in calls.values():
            call.on_end(CallFailed(reason, Kind.IN_DOUBT))
        self._changed.notify()

    def _handle(self, kind: int, flags: int, number: int, payload: bytes) -> None:
        call = self._calls.get(number)
        if kind == _DATA:
            self._data(call, flags, payload)
        elif kind in (_HEADERS, h2.Kind.CONTINUATION):
            self._headers(call, kind, flags, payload)
        elif kind == h2.Kind.WINDOW_UPDATE:
            (more,) = NUMBER.unpack(payload)
            if not number:
                self._window += more
            elif call is not None:
                call.window += more
            self._continue_sending()
        elif kind == h2.Kind.PING and not flags & h2.ACK:
            self._send_later(frame(kind, h2.ACK, 0, payload))
        elif kind == h2.Kind.SETTINGS and not flags & h2.ACK:
            self._settings(dict(h2.SETTING.iter_unpack(payload)))
        elif kind == h2.Kind.RST_STREAM and call is not None:
            (reason,) = NUMBER.unpack(payload)
            how = Kind.NOT_STARTED if reason == h2.Reason.REFUSED_STREAM else Kind.IN_DOUBT
            self._end(call, CallFailed(f"the call was reset with code {reason}", how))
        elif kind == h2.Kind.GOAWAY:
            self._go_away(NUMBER.unpack_from(payload)[0] & h2.NUMBER_MAX)

    def _continue_sending(self) -> None:
        waiting = [each for each in self._calls.values() if each.unsent]
        for call in waiting:
            self._frame(call)
        if waiting:
            self._flush()

    def _settings(self, settings: dict[int, int]) -> None:
        self._streams_max = settings.get(h2.MAX_STREAMS, self._streams_max)
        change = settings.get(h2.INITIAL_WINDOW, self._stream_window) - self._stream_window
        self._stream_window += change
        for call in self._calls.values():
            call.window += change
        self._send_later(frame(h2.Kind.SETTINGS, h2.ACK, 0))
        self._continue_sending()
        self._has_settings = True
        self._changed.notify()

    def _go_away(self, last: int) -> None:
        """Handle GOAWAY: the member is shutting down, and has not started streams after ``last``.

        Also abort the calls that can be retried on another member, because open watches would keep
        this member from exiting.
        """
        self.retire()
        for call in [each for each in self._calls.values() if each.number > last]:
            self._end(call, CallFailed("it is stopping", Kind.NOT_STARTED))
        self.interrupt("it is stopping")

    def _data(self, call: ClientCall | None, flags: int, payload: bytes) -> None:
        self._unacknowledged += len(payload)
        if self._unacknowledged >= h2.UPDATE_BYTES:
            self._open_window(0, self._unacknowledged)
            self._unacknowledged = 0
        if len(payload) >= _LARGE_BYTES:
            self._busy_until = self._runtime.seconds() + BUSY_SECONDS
        if call is None:
            return
        call.unacknowledged += len(payload)
        call.unread.buffer += h2.without_padding(payload) if flags & h2.PADDED else payload
        self._deliver(call)
        if flags & h2.END_STREAM:
            self._end(call, CallFailed("the response has no gRPC status", Kind.IN_DOUBT))

    def _deliver(self, call: ClientCall) -> None:
        while not call.is_paused and call.number in self._calls:
            if (message := call.unread.take()) is None:
                if call.unacknowledged >= h2.UPDATE_BYTES:
                    self._open_window(call.number, call.unacknowledged)
                    call.unacknowledged = 0
                return
            call.on_message(message)

    def _open_window(self, number: int, size: int) -> None:
        self._unsent.append(frame(h2.Kind.WINDOW_UPDATE, 0, number, NUMBER.pack(size)))
        self._flush()

    def _headers(self, call: ClientCall | None, kind: int, flags: int, payload: bytes) -> None:
        if kind == _HEADERS:
            self._block_flags = flags
            payload = h2.without_padding(payload) if flags & h2.PADDED else payload
            payload = payload[5:] if flags & h2.WITH_PRIORITY else payload
        self._block += payload
        if len(self._block) > h2.HEADER_BYTES_MAX:
            raise h2.Http2Error(h2.Reason.ENHANCE_YOUR_CALM, "the headers are too large")
        if not flags & h2.END_HEADERS:
            return
        block, self._block = self._block, b""
        headers = self._decoded.get(block) or self._decode(block)
        if call is None:
            return
        code = headers.get("grpc-status", "")
        status = headers.get(":status", "200")
        if code == "0":
            self._end(call, None)
        elif code.isdecimal():
            text = unquote(headers.get("grpc-message", ""))
            self._end(call, CallFailed.of_status(int(code), text))
        elif status != "200" or self._block_flags & h2.END_STREAM:
            how = Kind.NOT_STARTED if status.startswith("4") else Kind.IN_DOUBT
            self._end(call, CallFailed(f"it does not speak gRPC (HTTP status {status})", how))

    def _decode(self, block: bytes) -> dict[str, str]:
        table = self._decoder.header_table.dynamic_entries
        before = len(table), table and table[0]
        headers: dict[str, str] = dict(self._decoder.decode(block))  # type: ignore[arg-type]
        if len(table) != before[0] or (table and table[0] is not before[1]):
            self._decoded.clear()
        elif len(self._decoded) < 64:
            self._decoded[block] = headers
        return headers
