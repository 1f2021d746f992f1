"""A fast parser for the most common HTTP/1.1 requests: a single key, with ordinary headers.

Every other request is left to twisted.web, including any that must be rejected.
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
"""Matches one of the headers that most clients send.  The value must be printable ASCII, so it
can't contain a line break."""
_LENGTH = re.compile(rb"[0-9]{1,9}")
_HEAD_BYTES_MAX = 16 * 1024


class PlainRequest(Struct, frozen=True, gc=False):
    """A parsed request.  ``end`` is the offset just past its body.

    If ``end`` is beyond the received data, the body is still incomplete.
    """

    method: bytes
    uri: bytes
    body: bytes
    end: int
    authorization: bytes
    host: bytes


class PlainParser:
    """Parses the plain requests on one connection.

    A plain request is a keep-alive GET, POST or DELETE for /kv/... or /data/..., in origin form.
    It has only known headers, no duplicate headers, and a Host header that names this node.  It
    also stays within the ``uri_bytes`` and ``body_bytes`` limits.
    """

    __slots__ = ("_authorization", "_body_bytes", "_headers", "_host", "_length", "_uri_bytes")

    def __init__(self, uri_bytes: int, body_bytes: int) -> None:
        self._uri_bytes = uri_bytes
        self._body_bytes = body_bytes
        self._headers = b""
        self._length = 0
        self._authorization = b""
        self._host = b""

    def parse(self, data: bytes, start: int, is_ours: Callable[[str], bool]) -> PlainRequest | None:
        """Parse the request at offset ``start``.

        Return None if the request doesn't qualify for the fast path, or if its headers are
        incomplete.  ``is_ours`` returns whether a Host header names this node.
        """
        line = _LINE.match(data, start)
        if line is None or len(line[2]) > self._uri_bytes:
            return None
        begin = line.end()
        # Most clients send identical headers with every request, so reuse the previous result.
        if self._headers and data.startswith(self._headers, begin):
            length = self._length
        else:
            fields = self._fields(data, begin, is_ours)
            if fields is None:
                return None
            self._headers, self._length, self._authorization, self._host = fields
            length = self._length
        begin += len(self._headers)
        end = begin + length
        return PlainRequest(line[1], line[2], data[begin:end], end, self._authorization, self._host)

    def _fields(
        self, data: bytes, start: int, is_ours: Callable[[str], bool]
    ) -> tuple[bytes, int, bytes, bytes] | None:
        """Return (raw headers, Content-Length, Authorization, Host) for the headers at ``start``.

        The raw headers include the terminating blank line.  Return None if the headers are
        incomplete or the request must be left to twisted.web.
        """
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
        return data[start : position + 2], int(length), fields.get(b"authorization", b""), host
