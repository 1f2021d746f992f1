"""A client's HTTP connection.

It serves plain requests (simple single-key requests, see ``fast_parser.py``) directly, and passes
all others to twisted.web.
"""

from typing import Any

from twisted.internet.protocol import connectionDone
from twisted.python.failure import Failure

from uring.errors import BadRequest, UringError
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.replies import Response
from uring.server.api.http.fast_parser import PlainParser
from uring.server.api.http.request import UringRequest, is_ours
from uring.utils.reactor.fair_share import TurnTaking
from uring.utils.reactor.http_channel import ExtensibleChannel
from uring.utils.reactor.sockets import unsent_bytes, write_now

EAGER_BYTES = 16 * 1024
"""Reading is paused once this many bytes are buffered behind a request in progress.  It isn't
paused immediately, because a paused connection can't notice that the client has disconnected."""
CHUNKED_BYTES = 1024
"""The number of bytes of a chunked body to parse at a time.  Parsing them takes about 2 ms."""
ABORT_SECONDS = 15.0
"""How long an idle connection gets to close gracefully before it is aborted."""
HEAD_BYTES_MAX = 32 * 1024

_INVALID = "this is not a valid HTTP/1.1 request"
_HEAD_TOO_LARGE = (
    f"the path and headers exceed {HEAD_BYTES_MAX} bytes, or there are more than "
    f"{ExtensibleChannel.maxHeaders} headers; in a browser, delete this domain's cookies"
)


class UringChannel(TurnTaking, ExtensibleChannel):
    """An HTTP channel with a fast path, and timeouts for receiving headers and bodies."""

    totalHeadersSize = MAX_LENGTH = HEAD_BYTES_MAX
    requestFactory = UringRequest
    began: float | None = None
    """When the current request's first byte arrived, or None if no request is being received."""
    idle_since = 0.0
    """When the last response was sent, accurate to one second."""
    _unsent = 0
    """The number of bytes that were waiting to be sent at the previous :meth:`check`."""
    refusal: UringError | None = None
    """If set, the error to return for every request except health probes."""
    lingering = False
    in_body = False
    site: Any
    _asking = False
    """Whether a plain (fast path) request is waiting for its response."""
    _serving = False
    """Whether :meth:`_serve_plain` is running.  The flag prevents reentrant parsing when a response
    is sent synchronously."""
    _needed = 0
    """The length that ``_unread`` must reach to contain the complete next request.  Data also
    waits there while the previous request is in progress."""

    def connectionMade(self) -> None:
        super().connectionMade()
        self.turns = self.site.turns
        limits = self.site.limits
        self._parser = PlainParser(limits.uri_bytes, limits.body_bytes, self.site.allowed_origins)
        self.authenticators = self.site.authenticators.for_connection(self.transport)
        self.idle_since = self.site.now
        self.site.channels.add(self)

    def connectionLost(self, reason: Failure = connectionDone) -> None:
        self.connected = 0
        self.site.channels.discard(self)
        super().connectionLost(reason)

    def linger(self) -> None:
        """Half-close the connection and discard any further input (RFC 9112, 9.6).

        Fully closing a socket with unread data resets the connection, and the client could lose the
        response.  If the client doesn't close its side, :meth:`check` closes the connection after a
        timeout.
        """
        self.lingering = True
        transport: Any = self.transport
        transport.loseWriteConnection()

    def taken_over(self) -> None:
        """Drop references to this channel after its connection has been upgraded to a WebSocket.

        Otherwise, each upgrade would leave a reference cycle, and collecting thousands of cycles
        would cause a long pause.
        """
        self.site.channels.discard(self)
        self.requests.clear()

    # -- in --------------------------------------------------------------------------------------

    def dataReceived(self, data: bytes) -> None:
        if self.lingering:
            return
        if self._unread:
            self._unread += data
            if self._asking or self.is_transport_full or self._is_queued:
                self._regulate()
                return
            if len(self._unread) < self._needed:
                return
            data = bytes(self._unread)
            self._unread = b""
        elif self._asking:
            self._unread = bytearray(data)
            self._regulate()
            return
        # If twisted.web is handling a request, let it buffer the data until that request is
        # finished.
        if self.is_handling_request:
            super().dataReceived(data)
        else:
            self._take_turn(data)

    def _parse(self, data: bytes) -> bytes:
        if not (self.requests or self.unparsed):
            data = self._serve_plain(data)
        if data:
            if self.began is None:
                self.began = self.site.clock.seconds()
            super().dataReceived(data)
        return b""  # the parsers queue their rest themselves

    def _serve_plain(self, data: bytes) -> bytes:
        """Serve the fast-path requests at the start of ``data``; return the rest for twisted.web.

        If the rest can't be processed yet, buffer it in ``_unread`` and return ``b""``.
        """
        position = 0
        self._needed = 0
        self._serving = True
        while position < len(data):
            if self._asking or self.is_transport_full:
                break
            if position and self.turns.is_over:
                self._serving = False
                self._queue(data[position:])
                return b""
            request = self._parser.parse(data, position, self._is_ours)
            keys = None
            if request is not None:
                headers = request.headers
                authenticator = self.authenticators.select(headers.host, headers.has)
                keys = authenticator.keys_of(headers.authorization, self.transport)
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
            self._regulate()
        return b""

    def _is_ours(self, host: str) -> bool:
        return is_ours(host, self.site.allowed_hosts, self.getHost)

    def _regulate(self) -> None:
        """Pause reading if more than EAGER_BYTES are buffered behind the current request."""
        if (self._asking or self._is_queued) and len(self._unread) > EAGER_BYTES:
            self.pause_reading()

    def _answered(self, response: Response) -> None:
        self._asking = False
        if not self.connected:
            return
        self.idle_since = self.site.now
        self.site.count(response.code)
        self.send(response)
        self._continue_parsing()

    def _continue_parsing(self) -> None:
        is_waiting = self._asking or self._serving or self._is_queued
        if self._unread and not (is_waiting or self.is_transport_full):
            self.resume_reading()
            data = bytes(self._unread)
            self._unread = b""
            self.dataReceived(data)

    def send(self, response: Response) -> None:
        write_now(self.transport, self.site.encode(response))

    def resumeProducing(self) -> None:
        super().resumeProducing()
        self._continue_parsing()

    def lineReceived(self, line: bytes) -> None:
        if line[:1] in (b" ", b"\t"):
            # Reject folded headers, which other servers might parse differently (RFC 9112, 5.2).
            self.refuse_request()
        elif not self.requests and self.turns.is_over:
            rest = line + self.delimiter + self.unparsed
            self.unparsed = b""
            self._queue(rest)
        else:
            super().lineReceived(line)

    def lineLengthExceeded(self, line: bytes) -> None:
        self._refuse(_HEAD_TOO_LARGE)

    def headerReceived(self, line: bytes) -> bool:
        try:
            return bool(super().headerReceived(line))
        except ValueError:  # Content-Length has too many digits for int().
            self.refuse_request()
            return False

    def rawDataReceived(self, data: bytes) -> None:
        # Parse chunked bodies in small slices, so that one client can't block the reactor.  A
        # client can send single-byte chunks, and each chunk costs as much CPU time as a small
        # request.
        is_chunked = self.length is None and not self.is_handling_request
        size = CHUNKED_BYTES if is_chunked else len(data)
        super().rawDataReceived(data[:size])
        # Twisted doesn't limit the declared size of a chunk, so check it here.
        announced = self.announced_chunk_bytes
        if announced > self.site.limits.body_bytes and not self.requests[-1].refused:
            self.requests[-1].refuse_body()
        # If Twisted has buffered data that follows the body, append the rest of ``data`` to that
        # buffer, so that the bytes stay in order.
        if self.unparsed:
            self.unparsed += data[size:]
        elif len(data) > size:
            self.dataReceived(data[size:])

    def allHeadersReceived(self) -> None:
        self.in_body = True
        super().allHeadersReceived()

    def finished_reading(self) -> None:
        """Stop the header and body timeouts, because the request has been fully received."""
        self.began = None
        self.in_body = False

    def requestDone(self, request: Any) -> None:
        self.idle_since = self.site.now
        super().requestDone(request)

    def refuse_request(self) -> None:
        self._refuse(_HEAD_TOO_LARGE if self.has_excess_headers else _INVALID)

    def _refuse(self, why: str) -> None:
        self.lingering = True  # Ignore further input, so that only one error is sent.
        transport: Any = self.transport
        transport.write(replies.last_response(BadRequest(why)))
        self.loseConnection()

    def forceAbortClient(self) -> None:
        # Overridden because Twisted logs every aborted connection, which would let clients flood
        # the log.
        transport: Any = self.transport
        transport.abortConnection()

    # -- time ------------------------------------------------------------------------------------

    def check(self, now: float, limits: Limits) -> None:
        """Close the connection if a request is arriving too slowly or it has been idle too long."""
        if self.began is not None:
            allowed = limits.body_seconds if self.in_body else limits.header_seconds
            if now - self.began >= allowed:
                self.forceAbortClient()
        elif not (self._asking or (self.is_handling_request and self.requests)):
            before, self._unsent = self._unsent, unsent_bytes(self.transport)
            # A client that is slowly reading a large response isn't idle.
            if self._unsent < before:
                self.idle_since = now
            idle = now - self.idle_since - limits.idle_seconds
            if idle >= ABORT_SECONDS:
                self.forceAbortClient()
            elif idle >= 0:
                self.loseConnection()
