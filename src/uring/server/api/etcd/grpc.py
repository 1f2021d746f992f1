"""The gRPC transport for the etcd API, on top of HTTP/2."""

from collections import deque
from collections.abc import Coroutine, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from attrs import define, field
from google.protobuf.message import Message
from twisted.internet.defer import CancelledError, Deferred, DeferredLock
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol.encoding import decode_request, varint
from uring.core.etcd_protocol.messages import Code, RangeRequest, TxnRequest
from uring.core.keyspace.commands import Range, RangeResult, Refused
from uring.core.keyspace.limits import RANGE_BYTES_MAX
from uring.errors import Conflict, NoLeader, UringError
from uring.server.api.etcd.auth import Login
from uring.server.api.etcd.calls import open_stream, receive, respond
from uring.server.api.etcd.errors import TOO_LARGE, TOO_MANY_REQUESTS, EtcdError, translate
from uring.server.api.etcd.grpc_messages import (
    HEADERS,
    NOT_GRPC,
    OK,
    PREFIX_BYTES,
    decompress,
    error_trailers,
    timeout_seconds,
)
from uring.server.api.etcd.http2_stream import Stream, StreamConnection
from uring.server.api.etcd.kv import SingleCommand, bounds, encode_found
from uring.server.api.etcd.large_responses import LargeResponse, encode_in_pieces
from uring.server.api.etcd.method_table import BY_NAME, unsupported
from uring.server.api.etcd.ranges import LargeRange
from uring.server.api.etcd.streams import LOST_ELECTIONS, Receiver
from uring.server.api.protected_mode import ConnectionAuthenticators
from uring.utils.runtime.frames import FrameDecoder, FrameError

_RANGE = BY_NAME[b"/etcdserverpb.KV/Range"]
_KEEP_ALIVE = BY_NAME[b"/etcdserverpb.Lease/LeaseKeepAlive"]
REPEATS_MAX = 64
"""The maximum number of duplicate keep-alive requests for a lease that share one renewal."""


@define(eq=False)
class GrpcClient:
    """The state shared by all calls on one connection."""

    authenticators: ConnectionAuthenticators
    address: str
    transport: Any
    progress_seconds: float
    large_ranges: DeferredLock = field(factory=DeferredLock)
    """A lock that limits the connection to one large Range response at a time.  The lock is held
    until the client has read the response."""
    _latest: tuple[dict[bytes, bytes], Login] | None = field(default=None, init=False)
    """The previous call's headers and login.  Equal header blocks are decoded to one object."""

    def login(self, headers: dict[bytes, bytes]) -> Login:
        """Return the login of a call.  A proxy's connection carries the calls of many clients."""
        if self._latest is None or self._latest[0] is not headers:
            host = headers.get(b":authority") or headers.get(b"host", b"")
            authenticator = self.authenticators.select(host, headers.__contains__)
            self._latest = headers, Login(authenticator, self.address, self.transport)
        return self._latest[1]


def _plain_key(message: bytes) -> bytes:
    """Return the key if an encoded Range request has only that field, and it is no system key.

    Decoding the request would make such a get a tenth slower.
    """
    key = message[2:] if len(message) < 130 else message[3:]  # after the tag and the length
    return key if message == b"\x0a" + varint(len(key)) + key and key[:1] != b"\0" else b""


def _is_read(request: Message) -> bool:
    """Return whether ``request`` only reads keys."""
    if isinstance(request, TxnRequest):
        return all(op.HasField("request_range") for op in (*request.success, *request.failure))
    return isinstance(request, RangeRequest)


class GrpcCall(Stream):
    """One gRPC call.  Implements :class:`uring.server.api.etcd.streams.Stream`."""

    is_json = False
    _headers = HEADERS
    """The response headers, or empty once they have been sent."""
    _waiting: Deferred[None] | None = None
    """The pending operation to cancel if the client disconnects."""
    _is_requested = False
    """Whether at least one request message has arrived."""
    _running = 0
    """The number of requests that are still being processed."""
    _receiver: Receiver | None = None
    _decoder: FrameDecoder | None = None
    """Holds incomplete messages.  Most calls have none, and are faster without it."""
    _readable: Deferred[None] | None = None
    """Fires when the client resumes reading or disconnects."""

    def __init__(
        self,
        client: GrpcClient,
        connection: StreamConnection,
        number: int,
        headers: dict[bytes, bytes],
    ) -> None:
        super().__init__(connection, number)
        self._client = client
        self._login = client.login(headers)
        self._metadata = headers
        token = headers.get(b"token") or headers.get(b"authorization", b"")
        self._token = token.decode("latin-1")
        self.needs_leader = headers.get(b"hasleader") == b"true"
        self._method = BY_NAME.get(headers.get(b":path", b""))
        self._renewals: dict[int, deque[int]] = {}
        """The unanswered keep-alive requests, by lease ID.  Only each request's arrival time is
        stored, measured by the ``connection.reads`` counter."""
        self._is_opening = self._method is not None and self._method.open is not None
        """Whether ``_receiver``, the handler of a streaming call, is still being created.  Requests
        are buffered until it is ready."""
        if not headers.get(b"content-type", b"").startswith(b"application/grpc"):
            why = "this port supports only gRPC over HTTP/2; send JSON over HTTP/1.1"
            self.write(NOT_GRPC, f"{why}\n".encode(), error_trailers(EtcdError(Code.UNKNOWN, why)))
        elif self._method is None:
            self.end(unsupported(headers.get(b":path", b"").decode("latin-1")))
        elif self._is_opening:
            self._start(self._open())

    @property
    def progress_seconds(self) -> float:
        return self._client.progress_seconds

    # -- requests --------------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        if self.is_ended:
            return
        try:
            is_whole = len(data) == PREFIX_BYTES + int.from_bytes(data[1:PREFIX_BYTES])
            if is_whole and not (self._decoder or self._is_opening):  # the common case
                self._handle(data[0], data[PREFIX_BYTES:])
            else:
                self._collect(data)
        except Exception as error:
            self.end(translate(error))
            self.closed()
        if self.is_received and not (self._running or self._receiver or self.is_ended):
            self.end()

    def _collect(self, data: bytes) -> None:
        """Append ``data`` to the buffer, and handle any messages that are now complete."""
        connection = self.connection
        limit = connection.limits.message_bytes - PREFIX_BYTES
        decoder = self._decoder = self._decoder or FrameDecoder(limit, has_flags=True)
        decoder.buffer += data
        connection.incomplete += len(data)
        if connection.incomplete > connection.limits.backlog_bytes:
            raise TOO_MANY_REQUESTS
        try:
            while not (self._is_opening or self.is_ended):
                if (message := decoder.take()) is None:
                    break
                connection.incomplete -= PREFIX_BYTES + len(message)
                self._handle(decoder.flags, message)
        except FrameError:
            raise TOO_LARGE from None
        if not decoder.buffer:
            self._decoder = None

    def _discard_buffer(self) -> None:
        if self._decoder is not None:
            self.connection.incomplete -= len(self._decoder.buffer)
            self._decoder.buffer.clear()

    def _handle(self, is_compressed: int, message: bytes) -> None:
        assert self._method is not None
        if is_compressed:
            encoding = self._metadata.get(b"grpc-encoding", b"")
            message = decompress(message, encoding, self.connection.limits.message_bytes)
        key = _plain_key(message) if self._method is _RANGE else b""
        is_plain_get = key and self._login.can_check(self._token)
        request: Any = None if is_plain_get else decode_request(self._method.request, message)
        if self._is_requested and not self._method.is_stream:
            raise EtcdError(Code.UNIMPLEMENTED, "this call accepts only one request")
        self._is_requested = True
        if self._method.open is not None:
            assert self._receiver is not None
            receive(self._receiver, self, request)
            return
        if self._is_behind():
            raise TOO_MANY_REQUESTS
        call = self._method.call
        can_check = self._login.can_check
        if is_plain_get:
            self._get(key)
        elif isinstance(call, SingleCommand) and call.is_plain(request) and can_check(self._token):
            self._submit(call, request)
        elif self._method is _KEEP_ALIVE and request.ID not in self._renewals:
            self._start(self._keep_alive(request))
        elif self._method is _KEEP_ALIVE and len(self._renewals[request.ID]) <= REPEATS_MAX:
            self._renewals[request.ID].append(self.connection.reads)
            if not self._login.authenticator.engine.is_current(LOST_ELECTIONS):
                # The node has had no leader for a while.  If catch_up() fails too, the stream is
                # closed, so that the client can switch to another node before its lease expires.
                self._start(self._login.catch_up(self._token))
        else:
            self._start(self._respond(request))

    def _submit(self, call: SingleCommand, request: Any) -> None:
        """Submit a simple put or delete.  This fast path is twice as fast as :meth:`_respond`."""
        engine = self._login.engine(self._token)
        command = call.command(request)
        self._running += 1
        self.connection.running += 1
        engine.submit((command,), partial(self._answer, call, engine, request))

    def _answer(
        self, call: SingleCommand, engine: Engine, request: Any, results: Sequence[Any]
    ) -> None:
        (result,) = results
        try:
            if isinstance(result, (Refused, Conflict, NoLeader)):
                # The command had no effect, so retry it through :meth:`_respond`.  That slower path
                # waits for a leader, or works out which etcd error to return.
                if not self.is_ended:
                    self._start(self._respond(request))
            elif isinstance(result, UringError):
                raise result
            else:
                self._write(call.encode_plain(engine, request, result), OK)
        except Exception as error:
            self.end(translate(error))
        self._finished(None)
        self.connection.flush_if_idle()

    def _get(self, key: bytes) -> None:
        """Read a single key.  This fast path is three times as fast as :meth:`_respond`."""
        engine = self._login.engine(self._token)
        query = Range(*bounds(key, b""))
        self._running += 1
        self.connection.running += 1
        engine.query((query,), partial(self._found, engine, key))

    def _found(self, engine: Engine, key: bytes, results: Sequence[Any]) -> None:
        (result,) = results
        try:
            if type(result) is RangeResult:
                if self._is_behind():
                    raise TOO_MANY_REQUESTS
                self._write(encode_found(engine, result), OK)
            elif isinstance(result, UringError) and not isinstance(result, NoLeader):
                raise result
            # Retry the read through :meth:`_respond`.  That slower path waits for a leader, or
            # works out which etcd error to return.
            elif not self.is_ended:
                self._start(self._respond(RangeRequest(key=key)))
        except Exception as error:
            self.end(translate(error))
        self._finished(None)
        self.connection.flush_if_idle()

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        self._running += 1
        self.connection.running += 1
        if self._is_opening or (self._method is not None and self._method.waits):
            self._waiting = Deferred.fromCoroutine(work).addBoth(self._finished)
        else:
            self._run(None, work)

    def _run(self, result: object, work: Coroutine[Any, Any, None]) -> None:
        """Run the coroutine ``work`` until it awaits a Deferred or finishes.

        ``result`` is the result of the Deferred that ``work`` last awaited.  Driving the coroutine
        this way takes half as long as Deferred.fromCoroutine(), but ``work`` can't be cancelled.
        """
        try:
            if isinstance(result, Failure):
                waiting = result.throwExceptionIntoGenerator(work)
            else:
                # Send None instead of ``result``.  The resumed coroutine reads the result from the
                # Deferred that it awaited.
                waiting = work.send(None)
        except StopIteration:
            self._finished(None)
        except Exception as error:
            self.end(translate(error))
            self._finished(None)
        else:
            waiting.addBoth(self._run, work)

    def _finished(self, result: object) -> None:
        self._running -= 1
        self.connection.running -= 1
        if self.is_received and not (self.is_ended or self._running or self._receiver):
            self.end()

    async def _keep_alive(self, request: Any) -> None:
        """Renew a lease, and answer all keep-alive requests that arrived before the renewal began.

        etcd's client resends a keep-alive twice a second until it gets a response, so duplicates
        pile up during a failover.  The duplicates share one renewal.  Otherwise, with many clients,
        the backlog would grow without limit.
        """
        waiting = self._renewals[request.ID] = deque([self.connection.reads])
        while waiting and not self.is_ended:
            began = self.connection.reads
            response = await respond(
                self._login, self._token, _KEEP_ALIVE, request, self._is_waiting
            )
            assert isinstance(response, Message)
            while waiting and waiting[0] <= began:
                waiting.popleft()
                self.send(response)
        del self._renewals[request.ID]

    async def _respond(self, request: Any) -> None:
        assert self._method is not None
        try:
            response = await respond(
                self._login, self._token, self._method, request, self._is_waiting
            )
            if isinstance(response, LargeRange):
                await self._send_range(response)
                return
            if isinstance(response, LargeResponse):
                pieces = await self._encode(response)
            else:
                pieces = [response.SerializeToString()]
            # If the client is behind on reading its responses, reject the request.  Only reads can
            # be rejected here, because a write has already taken effect.
            if self._is_behind() and _is_read(request):
                raise TOO_MANY_REQUESTS
        except EtcdError as error:
            self.end(error)
            return
        trailers = b"" if self._method.is_stream else OK
        if len(pieces) == 1:
            self._write(pieces[0], trailers)
        else:
            await self._send_pieces(pieces, trailers)

    async def _send_range(self, large: LargeRange) -> None:
        if self._client.large_ranges.locked:
            large.first = None
        async with self._client.large_ranges:
            with suppress(CancelledError):  # The client has disconnected.
                pieces = await self._encode(await large.read(lambda: not self.is_ended))
                await self._send_pieces(pieces, OK, is_paced=True)

    async def _encode(self, response: LargeResponse) -> list[bytes]:
        return await encode_in_pieces(response, self._login.authenticator.clock, as_json=False)

    async def _send_pieces(
        self, pieces: list[bytes], trailers: bytes, is_paced: bool = False
    ) -> None:
        """Send one message that consists of ``pieces``.

        With ``is_paced``, wait whenever the client falls behind, instead of queuing all pieces.  A
        large message then doesn't use up the connection's limit on unsent bytes.
        """
        headers, self._headers = self._headers, b""
        pieces[0] = b"\0%b%b" % (sum(map(len, pieces)).to_bytes(4), pieces[0])
        pieces.reverse()
        while len(pieces) > 1 and not self.is_ended:
            self.write(headers, pieces.pop())
            headers = b""
            if self.full and is_paced:
                self._readable = Deferred()
                await self._readable
            # Let the reactor serve other clients between pieces.  Skip this while the client isn't
            # reading (``full``), because write() then only queues the piece, which is cheap.
            elif not self.full:
                await deferLater(self._login.authenticator.clock, 0)
        self.write(headers, pieces[0], trailers)

    def _is_behind(self) -> bool:
        """Return whether the client is too far behind in reading its responses.

        The limit includes RANGE_BYTES_MAX so that there is always room for one large response.
        """
        connection = self.connection
        return connection.unsent > connection.limits.backlog_bytes + RANGE_BYTES_MAX

    def _is_waiting(self, waited: float) -> bool:
        """Return whether the client still wants a response ``waited`` seconds after its request."""
        return not self.is_ended and waited < timeout_seconds(
            self._metadata.get(b"grpc-timeout", b"")
        )

    async def _open(self) -> None:
        assert self._method is not None
        try:
            self._receiver = await open_stream(self._login, self._token, self._method, self)
        except EtcdError as error:
            self.end(error)
        else:
            self._is_opening = False
            self._waiting = None
            self.received(b"")  # Handle the requests that were buffered in the meantime.

    # -- responses -------------------------------------------------------------------------------

    def send(self, response: Message) -> None:
        self.send_encoded(response.SerializeToString())

    def send_encoded(self, response: bytes) -> None:
        if self._headers:
            self._write(response, b"")
        else:
            self.write_data(len(response).to_bytes(PREFIX_BYTES) + response)

    def send_pieces(self, pieces: Sequence[bytes]) -> None:
        headers, self._headers = self._headers, b""
        self.write(headers, sum(map(len, pieces)).to_bytes(PREFIX_BYTES))
        for piece in pieces:
            self.write(b"", piece)

    def _write(self, message: bytes, trailers: bytes) -> None:
        headers, self._headers = self._headers, b""
        self.write(headers, len(message).to_bytes(PREFIX_BYTES) + message, trailers)

    def end(self, error: EtcdError | None = None) -> None:
        headers, self._headers = self._headers, b""
        self._discard_buffer()
        # If no message was sent, the headers and trailers go out as one block (a trailers-only
        # response).
        self.write(b"", b"", headers + (OK if error is None else error_trailers(error)))

    def resumed(self) -> None:
        if self._receiver is not None:
            self._receiver.resumed()
        self._continue_sending()

    def _continue_sending(self) -> None:
        readable, self._readable = self._readable, None
        if readable is not None:
            readable.callback(None)

    def closed(self) -> None:
        receiver, self._receiver = self._receiver, None
        self._discard_buffer()
        if receiver is not None:
            receiver.closed()
        if self._waiting is not None:
            self._waiting.cancel()
        self._continue_sending()
