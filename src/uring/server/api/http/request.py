"""Validates the headers and size of requests that twisted.web has parsed."""

import re
from collections.abc import Callable
from typing import Any

from twisted.internet.address import IPv4Address, IPv6Address
from twisted.internet.interfaces import IAddress
from twisted.web.server import Request

from uring import errors
from uring.errors import UringError
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.replies import Response

METHODS = frozenset(
    (b"GET", b"HEAD", b"POST", b"PUT", b"PATCH", b"DELETE", b"OPTIONS", b"TRACE", b"QUERY")
)
"""The recognized HTTP methods.  Any other method gets a 501 response."""
_SAFE = frozenset({b"GET", b"HEAD", b"OPTIONS"})
CORS_HEADERS = (
    b"Content-Type, Authorization, Idempotency-Key, Idempotency-Stamp, If-Match, If-None-Match"
)
"""The request headers that web pages from allowed origins may send."""
# Control characters that are invalid in a header.  Autobahn treats some as line breaks.
_FORBIDDEN = re.compile(rb"[\x00-\x08\x0a-\x1f\x7f]")
_NEXT_LINE = b"\x85"
"""A byte that autobahn treats as a line break (NEL in Latin-1).  Unlike the bytes in _FORBIDDEN, it
is allowed as part of valid UTF-8, because it occurs in letters such as "Å"."""

_LOCAL = frozenset({"localhost", "127.0.0.1", "::1"})
_HOST = re.compile(r"(\[[0-9a-f:.]+\]|[a-z0-9._-]+)(?::([0-9]{1,5}))?", re.IGNORECASE)


def _has_control_character(value: bytes) -> bool:
    if _NEXT_LINE in value:
        try:
            value.decode()
        except UnicodeDecodeError:
            return True
    return _FORBIDDEN.search(value) is not None


def host_name(header: str) -> str | None:
    """Return the host in a Host header, or None if the header is malformed."""
    match = _HOST.fullmatch(header)
    return None if match is None else match[1].strip("[]").lower().rstrip(".")


def is_ours(header: str, allowed: frozenset[str], local: Callable[[], IAddress]) -> bool:
    """Return whether a Host header names this node.

    The valid hosts are the loopback names, the names in ``allowed``, and the address that the
    client connected to, which ``local`` returns.
    """
    host = host_name(header)
    if host is None:
        return False
    if host in _LOCAL or host in allowed:
        return True
    address = local()
    return isinstance(address, IPv4Address | IPv6Address) and host == address.host


class UringRequest(Request):
    """A request that is validated before processing, and whose body is limited in size."""

    channel: Any  # a UringChannel; Twisted only promises an HTTPChannel
    refused = False
    authority: bytes | None = None
    allowed_origin: bytes | None = None
    """The request's Origin header if --allow-origin lists it, or else None."""
    has_waited = False
    """Whether the request has already waited for the node to catch up with the cluster."""
    is_checked = False
    """Whether the request names the cluster that it expects, and this is that cluster."""
    _held = 0

    @property
    def authenticator(self) -> Any:
        """The Authenticator for this request's client."""
        host = self.getHeader(b"host") or b""
        return self.channel.authenticators.select(host, self.requestHeaders.hasHeader)

    def gotLength(self, length: int | None) -> None:
        """Reject an oversized body based on its Content-Length, before it arrives."""
        limits = self.channel.site.limits
        if length is not None and length > limits.body_bytes:
            self.refuse_body()
        # Pass 0 to keep the body in memory.  Twisted would spool a large body to a temporary file.
        super().gotLength(0)

    def handleContentChunk(self, data: bytes) -> None:
        if self.refused:
            return
        self._held += len(data)
        if self._held > self.channel.site.limits.body_bytes:
            self.refuse_body()
            return
        super().handleContentChunk(data)

    def refuse_body(self) -> None:
        """Respond with an error without reading the body, and close the connection."""
        self.refused = True
        limit = self.channel.site.limits.body_bytes
        error = errors.TooLarge(f"the body exceeds {limit} bytes")
        self.requestHeaders.removeHeader(b"Expect")
        self.channel.transport.write(replies.last_response(error))
        self.channel.linger()

    def requestReceived(self, command: bytes, path: bytes, version: bytes) -> None:
        if self.refused:
            # Leave the body timeout running, in case the client never closes the connection.
            return
        self.channel.finished_reading()
        if not path.startswith(b"/") and b"://" in path:
            # The target is in absolute form, as sent to proxies (RFC 9112, 3.2.2).
            self.authority, _, rest = path.partition(b"://")[2].partition(b"/")
            path = b"/" + rest
        # Remove Content-Type so that Twisted doesn't parse the body as a form.  Form parsing takes
        # a quarter of the time needed for a POST request.
        self.requestHeaders.removeHeader(b"content-type")
        super().requestReceived(command, path, version)

    def process(self) -> None:
        self.setHeader(b"X-Content-Type-Options", b"nosniff")
        self.setHeader(b"Cache-Control", b"no-store")
        self._allow_origin()
        error = self._check()
        if error is not None:
            self.refuse(error)
        elif self._is_preflight():
            self.setResponseCode(204)
            self.finish()
        else:
            if self.requestHeaders.hasHeader(b"upgrade"):
                self._hide_from_autobahn()
            super().process()

    def _hide_from_autobahn(self) -> None:
        """Replace each NEL byte in the headers, which autobahn would take for a line break.

        The WebSocket handshake only needs ASCII headers, so it is unaffected.  The headers stay,
        because a client could otherwise make a proxy's X-Forwarded-For disappear.
        """
        for name, values in list(self.requestHeaders.getAllRawHeaders()):
            if any(_NEXT_LINE in value for value in values):
                replaced = [value.replace(_NEXT_LINE, b"?") for value in values]
                self.requestHeaders.setRawHeaders(name, replaced)

    def refuse(self, error: UringError) -> None:
        self.answer(replies.refused(error))

    def answer(self, response: Response) -> None:
        """Send a complete response, unless the client has disconnected."""
        channel = self.channel
        if channel is None:
            return
        has_own_headers = self.allowed_origin is not None or self.is_checked
        if channel.persistent and self.method != b"HEAD" and not has_own_headers:
            self.startedWriting = 1
            self.code = response.code
            channel.send(response)
            self.finish()
            return
        self.setHeader(b"Server", self.channel.site.banner)
        self.setResponseCode(response.code)
        for name, value in response.headers():
            self.setHeader(name, value)
        self.write(response.body)
        self.finish()

    def _allow_origin(self) -> None:
        """Add the CORS response headers if --allow-origin lists the request's origin."""
        origins = self.requestHeaders.getRawHeaders(b"origin", [])
        if len(origins) == 1 and origins[0].decode("latin-1") in self.channel.site.allowed_origins:
            self.allowed_origin = origins[0]
            self.setHeader(b"Access-Control-Allow-Origin", self.allowed_origin)
            self.setHeader(b"Vary", b"Origin")

    def _is_preflight(self) -> bool:
        """Return whether this is a CORS preflight request.  If so, set the response headers."""
        has_method = self.requestHeaders.hasHeader(b"access-control-request-method")
        if self.allowed_origin is None or self.method != b"OPTIONS" or not has_method:
            return False
        self.setHeader(b"Server", self.channel.site.banner)
        self.setHeader(b"Access-Control-Allow-Methods", b"GET, POST, PUT, DELETE")
        self.setHeader(b"Access-Control-Allow-Headers", CORS_HEADERS)
        self.setHeader(b"Access-Control-Max-Age", b"600")
        return True

    def _check(self) -> UringError | None:
        limits = self.channel.site.limits
        if self.method not in METHODS:
            return errors.UnknownMethod("unknown HTTP method")
        if len(self.uri) > limits.uri_bytes:
            return errors.PathTooLong(f"the path exceeds {limits.uri_bytes} bytes")
        try:
            self.path.decode()
        except UnicodeDecodeError:  # Reject it here, because klein would log a traceback.
            return errors.BadRequest("the path is not UTF-8")
        for _, values in self.requestHeaders.getAllRawHeaders():
            if any(map(_has_control_character, values)):
                return errors.BadRequest("a header contains a control character")
        encodings = self.requestHeaders.getRawHeaders(b"content-encoding", [])
        if any(each.strip().lower() != b"identity" for each in encodings):
            return errors.UnsupportedEncoding(
                "compressed bodies are not supported; send the body without Content-Encoding"
            )
        if self.requestHeaders.hasHeader(b"content-range"):  # The part would replace the whole.
            return errors.BadRequest("send the whole body, without Content-Range")
        return self._check_origin()

    def _check_origin(self) -> UringError | None:
        """Return an error for an unknown Host or a disallowed cross-origin request, else None."""
        hosts = self.requestHeaders.getRawHeaders(b"host", [])
        if len(hosts) > 1 or (not hosts and self.clientproto != b"HTTP/1.0"):
            return errors.BadRequest("send exactly one Host header")
        host = hosts[0].decode("latin-1") if hosts else "localhost"
        if not is_ours(host, self.channel.site.allowed_hosts, self.channel.getHost):
            return errors.WrongHost(
                "the Host header does not name this node; start the node with --allow-host NAME"
            )
        if self.authority is not None and self.authority.decode("latin-1") != host:
            return errors.BadRequest("the URL and the Host header name different hosts")
        upgrade = self.requestHeaders.hasHeader(b"upgrade")
        if self.allowed_origin is not None or (self.method in _SAFE and not upgrade):
            return None
        origins = self.requestHeaders.getRawHeaders(b"origin", [])
        own = (f"http://{host}".lower(), f"https://{host}".lower())
        if any(origin.decode("latin-1").lower() not in own for origin in origins):
            return errors.Forbidden(
                "web pages from another origin are not allowed; start the node with --allow-origin"
            )
        sites = self.requestHeaders.getRawHeaders(b"sec-fetch-site", [])
        if any(site not in (b"same-origin", b"none") for site in sites):
            return errors.Forbidden(
                "web pages from another site are not allowed; start the node with --allow-origin"
            )
        return None

    def render(self, resrc: Any) -> None:
        self.setHeader(b"Server", self.channel.site.banner)
        super().render(resrc)
