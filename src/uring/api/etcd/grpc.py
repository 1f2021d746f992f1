"""gRPC over HTTP/2, for the calls of etcd's API."""

from __future__ import annotations

import math
from collections.abc import Coroutine, Sequence
from functools import partial
from typing import Any
from urllib.parse import quote

from hpack.hpack import encode_integer
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from uring.api.etcd.auth import Login
from uring.api.etcd.calls import open_stream, receive, respond
from uring.api.etcd.errors import TOO_LARGE, TOO_MANY_REQUESTS, Code, EtcdError, translate
from uring.api.etcd.http2_stream import Connection, Stream
from uring.api.etcd.kv import SingleCommand
from uring.api.etcd.large_responses import encode_in_pieces, is_large
from uring.api.etcd.methods import BY_NAME, unsupported
from uring.api.etcd.streams import Receiver
from uring.engine.interface import Engine
from uring.errors import Conflict, NoLeader, UringError
from uring.etcd_protocol.encoding import decode_request, encode
from uring.etcd_protocol.messages import RangeResponse, Response, TxnResponse
from uring.keyspace.commands import Refused
from uring.keyspace.limits import RANGE_BYTES_MAX

_PREFIX_BYTES = 5
"""The size of the prefix of a message: one byte for its compression, and four for its length."""
_UNITS = {b"H": 3600, b"M": 60, b"S": 1, b"m": 1e-3, b"u": 1e-6, b"n": 1e-9}
"""The units of the header grpc-timeout in seconds."""


def _end(data: bytes | bytearray) -> int:
    """Return the size of the message at the beginning of ``data``, with its prefix."""
    return _PREFIX_BYTES + int.from_bytes(data[1:_PREFIX_BYTES])


def _seconds(timeout: bytes) -> float:
    """Return the value of the header grpc-timeout, which may be missing."""
    if not timeout[:-1].isdigit():
        return math.inf
    return int(timeout[:-1]) * _UNITS.get(timeout[-1:], math.inf)


def _literal(name: bytes, value: bytes) -> bytes:
    """Encode a header without the client's compression table, so that the result can be reused."""
    sizes = (encode_integer(len(text), 7) for text in (name, value))
    return b"\0" + b"".join(size + text for size, text in zip(sizes, (name, value), strict=True))


_HEADERS = b"\x88" + _literal(b"content-type", b"application/grpc")  # 0x88 is ":status: 200"
_OK = _literal(b"grpc-status", b"0")


def _trailers(error: EtcdError) -> bytes:
    message = quote(str(error), safe=" !\"#$&'()*+,/:;<=>?@[\\]^`{|}").encode()
    return _literal(b"grpc-status", b"%d" % error.code) + _literal(b"grpc-message", message)


def _is_read(response: Response) -> bool:
    """Tell whether ``response`` has keys, and the call has changed none."""
    if isinstance(response, TxnResponse):
        return all(part.response_range is not None for part in response.responses)
    return isinstance(response, RangeResponse)


class GrpcCall(Stream):
    """A call by gRPC.  Implements :class:`uring.api.etcd.streams.Stream`."""

    _headers = _HEADERS
    """The headers of the response, until they are sent."""
    _waiting: Deferred[None] | None = None
    """The work that is cancelled when the client disconnects."""
    _is_requested = False
    """Whether a request has arrived."""
    _running = 0
    """The number of requests without a response."""
    _receiver: Receiver | None = None

    def __init__(
        self,
        login: Login,
        connection: Connection,
        number: int,
        headers: dict[bytes, bytes],
    ) -> None:
        super().__init__(connection, number)
        self._login = login
        self._metadata = headers
        self.needs_leader = headers.get(b"hasleader") == b"true"
        self._method = BY_NAME.get(headers.get(b":path", b""))
        self._buffer = bytearray()
        """The received part of an incomplete message."""
        self._is_opening = self._method is not None and self._method.open is not None
        """Whether requests must wait for the receiver."""
        if not headers.get(b"content-type", b"").startswith(b"application/grpc"):
            self.end(EtcdError(Code.UNKNOWN, "this port supports only gRPC over HTTP/2"))
        elif self._method is None:
            self.end(unsupported(headers.get(b":path", b"").decode("latin-1")))
        elif self._is_opening:
            self._start(self._open())

    @property
    def _token(self) -> str:
        token = self._metadata.get(b"token") or self._metadata.get(b"authorization", b"")
        return token.decode("latin-1")

    # -- requests --------------------------------------------------------------------------------

    def received(self, data: bytes) -> None:
        if self.is_ended:
            return
        try:
            if not (self._buffer or self._is_opening) and len(data) == _end(data):  # most requests
                self._handle(data)
            else:
                self._collect(data)
        except Exception as error:
            self.end(translate(error))
            self.closed()
        if self.is_received and not (self._running or self._receiver or self.is_ended):
            self.end()

    def _collect(self, data: bytes) -> None:
        """Handle the messages that are complete with ``data``."""
        buffer, connection = self._buffer, self.connection
        buffer += data
        connection.incomplete += len(data)
        if connection.incomplete > connection.limits.backlog_bytes:
            raise TOO_MANY_REQUESTS
        while len(buffer) >= _PREFIX_BYTES and not (self._is_opening or self.is_ended):
            end = _end(buffer)
            if end > connection.limits.message_bytes:
                raise TOO_LARGE
            if len(buffer) < end:
                break
            message = bytes(buffer[:end])
            self._forget(end)
            self._handle(message)

    def _forget(self, size: int) -> None:
        """Remove data from the buffer."""
        self.connection.incomplete -= size
        del self._buffer[:size]

    def _handle(self, message: bytes) -> None:
        """Handle a complete message."""
        assert self._method is not None
        if message[0]:
            raise EtcdError(Code.UNIMPLEMENTED, "compressed messages are not supported")
        request = decode_request(self._method.request, message, _PREFIX_BYTES)
        if self._is_requested and not self._method.is_stream:
            raise EtcdError(Code.UNIMPLEMENTED, "this call accepts only one request")
        self._is_requested = True
        if self._method.open is not None:
            assert self._receiver is not None
            receive(self._receiver, self, request)
            return
        self._check_unsent()
        call = self._method.call
        is_current = self._login.authenticator.engine.is_current
        if isinstance(call, SingleCommand) and call.is_plain(request) and is_current():
            self._submit(call, request)
        else:
            self._start(self._respond(request))

    def _submit(self, call: SingleCommand, request: Any) -> None:
        """Do the same as :meth:`_respond`, in half the time."""
        engine, command = self._login.engine(self._token), call.command(request)
        self._running += 1
        self.connection.running += 1
        engine.submit((command,), partial(self._answer, call, engine, request))

    def _answer(
        self, call: SingleCommand, engine: Engine, request: Any, results: Sequence[Any]
    ) -> None:
        (result,) = results
        try:
            if isinstance(result, (Refused, Conflict, NoLeader)):
                # Nothing was done.  This waits for a leader, or finds the exact reason.
                if not self.is_ended:
                    self._start(self._respond(request))
            elif isinstance(result, UringError):
                raise result
            else:
                self._send(call.response(engine, request, result), _OK)
        except Exception as error:
            self.end(translate(error))
        self._finished(None)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        self._running += 1
        self.connection.running += 1
        if self._is_opening or (self._method is not None and self._method.waits):
            self._waiting = Deferred.fromCoroutine(work).addBoth(self._finished)
        else:
            self._run(None, work)

    def _run(self, result: object, work: Coroutine[Any, Any, None]) -> None:
        """Continue ``work`` until it waits for a Deferred, or ends.

        This takes half as long as Deferred.fromCoroutine(), but the work cannot be cancelled.
        """
        try:
            if isinstance(result, Failure):
                waiting = result.throwExceptionIntoGenerator(work)
            else:
                waiting = work.send(None)  # the coroutine gets the result from the Deferred itself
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

    async def _respond(self, request: Any) -> None:
        assert self._method is not None
        try:
            response = await respond(
                self._login, self._token, self._method, request, self._is_waiting
            )
            pieces = await self._encode(response)
            if _is_read(response):  # others have taken effect
                self._check_unsent()
        except EtcdError as error:
            self.end(error)
        else:
            await self._send_pieces(pieces, b"" if self._method.is_stream else _OK)

    async def _encode(self, response: Response) -> list[bytes]:
        if not is_large(response):
            return [encode(response)]
        return await encode_in_pieces(response, self._login.authenticator.clock, as_json=False)

    async def _send_pieces(self, pieces: list[bytes], trailers: bytes) -> None:
        headers, self._headers = self._headers, b""
        pieces[0] = b"\0%b%b" % (sum(map(len, pieces)).to_bytes(4), pieces[0])
        for piece in pieces[:-1]:
            self.write(headers, piece)
            headers = b""
            if not (self.full or self.is_ended):  # otherwise it only joins a queue
                await deferLater(self._login.authenticator.clock, 0)
        self.write(headers, pieces[-1], trailers)

    def _check_unsent(self) -> None:
        """Raise an error if the client reads too slowly.  One large response is always allowed."""
        connection = self.connection
        if connection.unsent > connection.limits.backlog_bytes + RANGE_BYTES_MAX:
            raise TOO_MANY_REQUESTS

    def _is_waiting(self, waited: float) -> bool:
        """Tell whether the client wants a response ``waited`` seconds after its request."""
        return not self.is_ended and waited < _seconds(self._metadata.get(b"grpc-timeout", b""))

    async def _open(self) -> None:
        assert self._method is not None
        try:
            self._receiver = await open_stream(self._login, self._token, self._method, self)
        except EtcdError as error:
            self.end(error)
        else:
            self._is_opening, self._waiting = False, None
            self.received(b"")  # handle the requests that have come meanwhile

    # -- responses -------------------------------------------------------------------------------

    def send(self, response: Response) -> None:
        self._send(response, b"")

    def _send(self, response: Response, trailers: bytes) -> None:
        headers, self._headers = self._headers, b""
        message = encode(response)
        self.write(headers, b"\0%b%b" % (len(message).to_bytes(4), message), trailers)

    def end(self, error: EtcdError | None = None) -> None:
        headers, self._headers = self._headers, b""
        self._forget(len(self._buffer))
        # Without a message, the headers and the trailers are one block.
        self.write(b"", b"", headers + (_OK if error is None else _trailers(error)))

    def resumed(self) -> None:
        if self._receiver is not None:
            self._receiver.resumed()

    def closed(self) -> None:
        receiver, self._receiver = self._receiver, None
        self._forget(len(self._buffer))
        if receiver is not None:
            receiver.closed()
        if self._waiting is not None:
            self._waiting.cancel()
