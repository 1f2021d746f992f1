"""A fast parser for the most common HTTP/1.1 requests: a single key, without special treatment.

Every other request is left to twisted.web, including any that must be rejected.
"""

import re
from collections.abc import Callable

from msgspec import Struct

from uring.core.recipes.known_cluster import HEADER
from uring.server.api.protected_mode import PROXY_HEADERS
from uring.server.api.rest import conditional_requests

SLOW_HEADERS = frozenset(
    (
        *(b"content-encoding", b"content-range", b"expect", b"transfer-encoding", b"upgrade"),
        *conditional_requests.HEADERS,
        HEADER.lower().encode(),
    )
)
"""The headers that only the path through twisted.web implements."""
CHECKED_HEADERS = frozenset(
    (b"authorization", b"connection", b"content-length", b"host", b"origin", b"sec-fetch-site")
)
"""The headers whose values this parser examines.  No other value has a meaning for a key."""

_LINE = re.compile(rb"(GET|POST|PUT|DELETE) (/(?:kv|data)/[!-~]*) HTTP/1\.1\r\n")
_BLOCK = re.compile(
    rb"(?:[-!#$%&'*+.^_`|~0-9A-Za-z]++:[\t -~\x80-\x84\x86-\xff]*+\r\n){1,100}+\r\n"
)
"""Matches well-formed headers and the blank line after them.  Values have no control characters,
of which 0x85 is one in Latin-1."""
_RELEVANT = re.compile(
    rb"\n((?:%b):[^\r]*+|(?:%b):)"
    % (b"|".join(CHECKED_HEADERS), b"|".join((*SLOW_HEADERS, *PROXY_HEADERS))),
    re.IGNORECASE,
)
"""Matches a header that has a meaning, with its value only if that has one too."""
_LENGTH = re.compile(rb"[0-9]{1,9}")
_HEAD_BYTES_MAX = 16 * 1024


class PlainHeaders(Struct, frozen=True):
    """The values of a plain request's relevant headers."""

    host: bytes
    length: int
    authorization: bytes
    has: Callable[[bytes], bool]
    """Returns whether the request has one of PROXY_HEADERS."""


class PlainRequest(Struct, frozen=True, gc=False):
    """A parsed request.  ``end`` is the offset just past its body.

    If ``end`` is beyond the received data, the body is still incomplete.
    """

    method: bytes
    uri: bytes
    headers: PlainHeaders
    body: bytes
    end: int


class PlainParser:
    """Parses the plain requests on one connection.

    A plain request is a keep-alive GET, POST, PUT or DELETE for /kv/... or /data/..., in origin
    form.  It has none of SLOW_HEADERS, comes from no other site's web page, and has a Host header
    that names this node.  It also stays within the ``uri_bytes`` and ``body_bytes`` limits.
    """

    __slots__ = ("_allowed_origins", "_block", "_body_bytes", "_headers", "_relevant", "_uri_bytes")

    def __init__(self, uri_bytes: int, body_bytes: int, allowed_origins: frozenset[str]) -> None:
        self._uri_bytes = uri_bytes
        self._body_bytes = body_bytes
        self._allowed_origins = allowed_origins
        self._block = b""
        self._relevant: list[bytes] = []
        self._headers: PlainHeaders | None = None
        """The result for the previous headers, ``_block``, and for any with the same relevant ones.
        Most clients repeat all their headers, and proxies change only the irrelevant ones."""

    def parse(self, data: bytes, start: int, is_ours: Callable[[str], bool]) -> PlainRequest | None:
        """Parse the request at offset ``start``.

        Return None if the request doesn't qualify for the fast path, or if its headers are
        incomplete.  ``is_ours`` returns whether a Host header names this node.
        """
        line = _LINE.match(data, start)
        if line is None or len(line[2]) > self._uri_bytes:
            return None
        begin = line.end()
        if not (self._block and data.startswith(self._block, begin)):
            block = _BLOCK.match(data, begin, begin + _HEAD_BYTES_MAX)
            if block is None:
                return None
            self._block = block[0]
            relevant = _RELEVANT.findall(data, begin - 1, block.end())
            if relevant != self._relevant:
                self._relevant = relevant
                self._headers = self._parse_headers(relevant, is_ours)
        if (headers := self._headers) is None:
            return None
        begin += len(self._block)
        end = begin + headers.length
        return PlainRequest(line[1], line[2], headers, data[begin:end], end)

    def _parse_headers(
        self, lines: list[bytes], is_ours: Callable[[str], bool]
    ) -> PlainHeaders | None:
        """Return None if the request must be left to twisted.web."""
        fields: dict[bytes, bytes] = {}
        for line in lines:
            name, _, value = line.partition(b":")
            name = name.lower()
            if name in SLOW_HEADERS or (name in fields and name in CHECKED_HEADERS):
                return None
            fields[name] = value.strip()
        host = fields.get(b"host", b"")
        if not is_ours(host.decode("latin-1")) or self._needs_cors(fields, host):
            return None
        if fields.get(b"connection", b"keep-alive").lower() != b"keep-alive":
            return None
        length = fields.get(b"content-length", b"0")
        if _LENGTH.fullmatch(length) is None or int(length) > self._body_bytes:
            return None
        authorization = fields.get(b"authorization", b"")
        if b"authorization" in fields and not authorization:  # It is not the same as none.
            return None
        return PlainHeaders(host, int(length), authorization, fields.__contains__)

    def _needs_cors(self, fields: dict[bytes, bytes], host: bytes) -> bool:
        """Return whether a web page's request may have to be refused, or be given CORS headers."""
        if fields.get(b"sec-fetch-site", b"none") not in (b"none", b"same-origin"):
            return True
        if (origin := fields.get(b"origin")) is None:
            return False
        is_own = origin in (b"http://" + host, b"https://" + host)
        return not is_own or origin.decode("latin-1") in self._allowed_origins
