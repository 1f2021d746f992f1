"""A client's HTTP connection: serves plain requests itself, and passes others to twisted.web."""

from __future__ import annotations

from typing import Any

from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from uring.errors import BadRequest, UringError
from uring.request_handlers import replies
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.replies import Response
from uring.server.api.http.fast_parser import PlainParser
from uring.server.api.http.request import UringRequest, is_ours
from uring.utils.reactor.http_channel import ExtensibleChannel
from uring.utils.reactor.sockets import unsent_bytes, write_now

EAGER_BYTES = 16 * 1024
"""The amount of data that is read during a request, to notice if the client disconnects."""
CHUNKED_BYTES = 1024
"""The size of a chunked body that is parsed at a time, which takes about 2 ms."""
ABORT_SECONDS = 15.0
"""The time after which an idle connection is aborted if it could not be closed."""


class UringChannel(ExtensibleChannel):
    """A connection with time limits for headers and bodies."""

    totalHeadersSize = MAX_LENGTH = 32 * 1024
    requestFactory = UringRequest
    began: float | None = None
    """The time at which the first byte of the present request arrived."""
    idle_since = 0.0
    """The time of the last response, to the second."""
    _unsent = 0
    """The size of the data that was not sent yet at the last :meth:`check`."""
    refusal: UringError | None = None
    """The answer to all requests but health probes."""
    lingering = False
    in_body = False
    site: Any
    _asking = False
    """Whether a plain request waits for its response."""
    _serving = False
    """Whether received data is being parsed for plain requests."""
    _queued = False
    """Whether the received data waits for this client's turn."""
    _unread: bytes | bytearray = b""
    """Data that is not parsed yet: it waits for a response, for its turn, or for more data."""
    _needed = 0
    """The length of ``_unread`` with which the next request is complete."""

    def connectionMade(self) -> None:
        super().connectionMade()
        limits = self.site.limits
        self._parser = PlainParser(limits.uri_bytes, limits.body_bytes)
        self.idle_since = self.site.now
        self.site.channels.add(self)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = 0
        self.site.channels.discard(self)
        super().connectionLost(reason)

    def linger(self) -> None:
        """Stop sending, and discard all further data (RFC 9112, 9.6).

        If the connection was closed with unread data, the client's kernel might discard the
        response.  :meth:`check` closes the connection if the client does not.
        """
        self.lingering = True
        transport: Any = self.transport
        transport.loseWriteConnection()

    def taken_over(self) -> None:
        """Remove all references: the connection is now that of a WebSocket.

        Reference cycles of thousands of connections would cause a long garbage collection.
        """
        self.site.channels.discard(self)
        self.requests.clear()

    # -- in --------------------------------------------------------------------------------------

    def dataReceived(self, data: bytes) -> None:
        if self.lingering:
            return
        if self._unread:
            self._unread += data
            if self._asking or self.is_transport_full or self._queued:
                self._read_little()
                return
            if len(self._unread) < self._needed:
                return
            data = bytes(self._unread)
            self._unread = b""
        elif self._asking:
            self._unread = bytearray(data)
            self._read_little()
            return
        if self.is_handling_request:  # twisted.web keeps the data until then
            super().dataReceived(data)
            return
        turns = self.site.turns
        if not turns.enter():
            self._queue(data, True)
            return
        try:
            self._parse(data)
        finally:
            turns.leave()

    def _queue(self, data: bytes, is_new: bool) -> None:
        """Continue with ``data`` when it is this client's turn again."""
        self._unread = bytearray(data)
        self._queued = True
        self._read_little()
        self.site.turns.later(self._have_turn, is_new)

    def _have_turn(self) -> None:
        self._queued = False
        if self.connected and self._unread and not self._asking:
            self._continue()

    def _parse(self, data: bytes) -> None:
        if not (self.requests or self.unparsed):
            data = self._serve_plain(data)
            if not data:
                return
        if self.began is None:
            self.began = self.site.clock.seconds()
        super().dataReceived(data)

    def _serve_plain(self, data: bytes) -> bytes:
        """Serve the plain requests at the beginning of ``data``, and return the rest.

        If the rest has to wait, it is kept in ``_unread`` and nothing is returned.
        """
        position = self._needed = 0
        self._serving = True
        while position < len(data):
            if self._asking or self.is_transport_full:
                break
            if position and self.site.turns.is_over:
                self._serving = False
                self._queue(data[position:], False)
                return b""
            request = self._parser.parse(data, position, self._is_ours)
            keys = self.site.keys
            if request is not None and not self.site.access.is_open:
                keys = self.site.authenticator.keys_of(request.authorization, self.transport)
            if request is None or keys is None or not self.persistent:
                self._serving = False
                return data[position:]
            if request.end > len(data):
                self._needed = request.end - position
                if self.began is None:
                    self.began = self.site.clock.seconds()
                self.in_body = True
                break
            self.finished_reading()
            position = request.end
            self._asking = True
            keys.serve(request.method, request.uri, request.body, self._answered)
        self._serving = False
        if position < len(data):
            self._unread = bytearray(data[position:])
            self._read_little()
        return b""

    def _is_ours(self, host: str) -> bool:
        return is_ours(host, self.site.allowed_hosts, self.getHost)

    def _read_little(self) -> None:
        """Stop reading if there is enough data after the present request."""
        if (self._asking or self._queued) and len(self._unread) > EAGER_BYTES:
            self.pause_reading()

    def _answered(self, response: Response) -> None:
        self._asking = False
        if not self.connected:
            return
        self.idle_since = self.site.now
        self.site.count(response.code)
        self.send(response)
        if self._unread and not (self._serving or self._queued):
            self._continue()

    def _continue(self) -> None:
        if not self.is_transport_full:
            self.resume_reading()
            data = bytes(self._unread)
            self._unread = b""
            self.dataReceived(data)

    def send(self, response: Response) -> None:
        write_now(self.transport, self.site.encode(response))

    def resumeProducing(self) -> None:
        super().resumeProducing()
        if self._unread and not (self._asking or self._serving or self._queued):
            self._continue()

    def lineReceived(self, line: bytes) -> None:
        if line[:1] in (b" ", b"\t"):
            # A folded header, which other servers might read differently (RFC 9112, 5.2).
            self.refuse_request()
        elif not self.requests and self.site.turns.is_over:
            rest = line + self.delimiter + self.unparsed
            self.unparsed = b""
            self._queue(rest, False)
        else:
            super().lineReceived(line)

    def lineLengthExceeded(self, line: bytes) -> None:
        self.refuse_request()

    def headerReceived(self, line: bytes) -> bool:
        try:
            return bool(super().headerReceived(line))
        except ValueError:  # a length with too many digits
            self.refuse_request()
            return False

    def rawDataReceived(self, data: bytes) -> None:
        # A chunk takes as much time as a small request, and may have only one byte.
        is_chunked = self.length is None and not self.is_handling_request
        size = CHUNKED_BYTES if is_chunked else len(data)
        super().rawDataReceived(data[:size])
        # Twisted would accept a chunk of any announced length.
        announced = self.announced_chunk_bytes
        if announced > self.site.limits.body_bytes and not self.requests[-1].refused:
            self.requests[-1].refuse_body()
        if self.unparsed:  # data after the body, which comes first
            self.unparsed += data[size:]
        elif len(data) > size:
            self.dataReceived(data[size:])

    def allHeadersReceived(self) -> None:
        self.in_body = True
        super().allHeadersReceived()

    def finished_reading(self) -> None:
        """End the time limits of the present request, which is complete."""
        self.began = None
        self.in_body = False

    def requestDone(self, request: Any) -> None:
        self.idle_since = self.site.now
        super().requestDone(request)

    def refuse_request(self) -> None:
        self.lingering = True  # respond only once
        transport: Any = self.transport
        transport.write(replies.last_response(BadRequest("this is not a valid HTTP/1.1 request")))
        self.loseConnection()

    def forceAbortClient(self) -> None:
        # Twisted would log a line for each connection, which clients could use to fill the log.
        transport: Any = self.transport
        transport.abortConnection()

    # -- time ------------------------------------------------------------------------------------

    def check(self, now: float, limits: Limits) -> None:
        """Close the connection if a request takes too long to arrive, or there is none for long."""
        if self.began is not None:
            allowed = limits.body_seconds if self.in_body else limits.header_seconds
            if now - self.began >= allowed:
                self.forceAbortClient()
        elif not (self._asking or (self.is_handling_request and self.requests)):
            before, self._unsent = self._unsent, unsent_bytes(self.transport)
            if self._unsent < before:  # the client reads a large response slowly
                self.idle_since = now
            idle = now - self.idle_since - limits.idle_seconds
            if idle >= ABORT_SECONDS:
                self.forceAbortClient()
            elif idle >= 0:
                self.loseConnection()
