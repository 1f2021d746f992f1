"""A fast parser for the most common HTTP/1.1 requests: those for one key, with usual headers.

All other requests are left for twisted.web, including those that must be refused.
"""

from __future__ import annotations

import re
from collections.abc import Callable

from msgspec import Struct

_LINE = re.compile(rb"(GET|POST|DELETE) (/(?:kv|data)/[!-~]*) HTTP/1\.1\r\n")
_FIELD = re.compile(
    rb"(host|content-length|connection|user-agent|accept|accept-encoding|accept-language"
    rb"|content-type|authorization): *([!-~](?:[ -~]*[!-~])?)\r\n",
    re.IGNORECASE,
)
"""Headers that most clients send.  Values have only printable ASCII, and so no line ends."""
_LENGTH = re.compile(rb"[0-9]{1,9}")
_HEAD_BYTES_MAX = 16 * 1024


class PlainRequest(Struct, frozen=True, gc=False):
    """A request.  It is complete if the data reaches ``end``, where the next one begins."""

    method: bytes
    uri: bytes
    body: bytes
    end: int
    authorization: bytes = b""


class PlainParser:
    """Parses the plain requests of one connection.

    A plain request is a GET, POST or DELETE of /kv/... or /data/... in origin form.  It has only
    known headers, each at most once, and a Host that names this node.  The connection is kept
    alive, and the limits ``uri_bytes`` and ``body_bytes`` are not exceeded.
    """

    __slots__ = ("_authorization", "_body_bytes", "_headers", "_length", "_uri_bytes")

    def __init__(self, uri_bytes: int, body_bytes: int) -> None:
        self._uri_bytes = uri_bytes
        self._body_bytes = body_bytes
        self._headers = b""
        self._length = 0
        self._authorization = b""

    def parse(self, data: bytes, start: int, is_ours: Callable[[str], bool]) -> PlainRequest | None:
        """Return the request that begins at ``start``.

        Return None if it is not plain, or its headers are incomplete.  ``is_ours`` tells whether a
        Host header names this node.
        """
        line = _LINE.match(data, start)
        if line is None or len(line[2]) > self._uri_bytes:
            return None
        begin = line.end()
        # Most clients send the same headers with every request.
        if self._headers and data.startswith(self._headers, begin):
            length = self._length
        else:
            fields = self._fields(data, begin, is_ours)
            if fields is None:
                return None
            self._headers, self._length, self._authorization = fields
            length = self._length
        begin += len(self._headers)
        end = begin + length
        return PlainRequest(line[1], line[2], data[begin:end], end, self._authorization)

    def _fields(
        self, data: bytes, start: int, is_ours: Callable[[str], bool]
    ) -> tuple[bytes, int, bytes] | None:
        """Return the headers with the empty line, the length of the body, and Authorization."""
        fields: dict[bytes, bytes] = {}
        position = start
        while not data.startswith(b"\r\n", position):
            field = _FIELD.match(data, position)
            if field is None or position - start > _HEAD_BYTES_MAX:
                return None
            name = field[1].lower()
            if name in fields:
                return None
            fields[name] = field[2]
            position = field.end()
        host = fields.get(b"host")
        if host is None or not is_ours(host.decode("ascii")):
            return None
        if fields.get(b"connection", b"keep-alive").lower() != b"keep-alive":
            return None
        length = fields.get(b"content-length", b"0")
        if _LENGTH.fullmatch(length) is None or int(length) > self._body_bytes:
            return None
        return data[start : position + 2], int(length), fields.get(b"authorization", b"")
