"""Conditional requests: If-Match, If-None-Match and Idempotency-Key.

A key's ETag is the revision of its last change.  A write with ``If-Match: "17"`` only succeeds if
the key is still at revision 17.  With ``If-Match: *``, the key must exist.  With ``If-None-Match:
*``, the key must not exist (RFC 9110, 13.1).

An ``Idempotency-Key`` lets a client retry a request whose outcome is unknown.  If the client also
sends an ``Idempotency-Stamp`` (a number from GET /stamp), the retry is safe no matter how late a
duplicate arrives.
"""

import re
from typing import Any

from msgspec import Struct
from twisted.web.http_headers import Headers

from uring.core.keyspace.commands import DeleteRange, Put
from uring.core.keyspace.records import KeyValue
from uring.errors import BadRequest
from uring.request_handlers.conditions import EXISTS, Condition, check_key, conditional, repeatable

_CONDITIONS = (b"if-match", b"if-none-match", b"if-unmodified-since")
HEADERS = (*_CONDITIONS, b"idempotency-key", b"idempotency-stamp")
_ETAG = re.compile(r'"([0-9]{1,19})"')
_STAMP = re.compile(r"[1-9][0-9]{0,18}")


class Conditions(Struct, frozen=True):
    comparison: Condition | None = None
    idempotency_key: str | None = None
    stamp: int | None = None
    lease: int = 0
    """The ID of the lease to attach the key to, or 0 for none."""

    def command(self, op: Put | DeleteRange) -> Any:
        """Return a command that executes ``op`` only if the key meets the conditions."""
        return repeatable(conditional(op, self.comparison), self.idempotency_key, self.stamp)


def parse_conditions(headers: Headers, lease: int = 0) -> Conditions:
    """Parse a write's conditional headers.  Raises BadRequest if a header is invalid."""
    if headers.hasHeader(b"if-unmodified-since"):
        raise BadRequest("a key has no time of modification; send If-Match with its ETag instead")
    match = _single(headers, b"if-match")
    none_match = _single(headers, b"if-none-match")
    if match is not None and none_match is not None:
        raise BadRequest("send either If-Match or If-None-Match, not both")
    comparison: Condition | None = None
    if none_match is not None:
        if none_match != "*":
            raise BadRequest(
                "If-None-Match must be * in a write; it means that the key must not exist yet"
            )
        comparison = ("=", 0)
    elif match == "*":
        comparison = EXISTS
    elif match is not None:
        tag = _ETAG.fullmatch(match)
        if tag is None or not 0 < int(tag[1]) < 1 << 63:
            raise BadRequest(
                'If-Match must be * or one revision in quotes, as the ETag shows it, such as "17"'
            )
        comparison = ("=", int(tag[1]))
    return Conditions(comparison, *parse_call(headers), lease)


def refuse_conditions(headers: Headers) -> None:
    """Raise BadRequest if a request that changes more than one key has a conditional header."""
    if any(map(headers.hasHeader, _CONDITIONS)):
        raise BadRequest(
            "only a single key has a revision, so omit If-Match, If-None-Match and "
            "If-Unmodified-Since; a transaction or a batch takes its conditions in the body"
        )


def parse_call(headers: Headers) -> tuple[str | None, int | None]:
    """Return the headers Idempotency-Key and Idempotency-Stamp, or raise BadRequest."""
    call = _single(headers, b"idempotency-key"), _stamp(headers)
    check_key(*call)
    return call


def refuse_call(headers: Headers, advice: str) -> None:
    """Raise BadRequest if a request that cannot be deduplicated has an idempotency key."""
    if any(parse_call(headers)):
        raise BadRequest(f"this route cannot obey the header Idempotency-Key; {advice}")


def _stamp(headers: Headers) -> int | None:
    text = _single(headers, b"idempotency-stamp")
    if text is not None and not (_STAMP.fullmatch(text) and int(text) < 1 << 63):
        raise BadRequest("an Idempotency-Stamp must be the number that GET /stamp has returned")
    return None if text is None else int(text)


def _single(headers: Headers, name: bytes) -> str | None:
    values = headers.getRawHeaders(name, [])
    if len(values) > 1:
        raise BadRequest(f"send the header {name.decode().title()} only once")
    return values[0].decode("latin-1").strip() if values else None


def is_unchanged(headers: Headers, found: KeyValue) -> bool:
    """Return whether If-None-Match matches the key's current revision.

    The ``W/`` prefix is ignored (weak comparison, RFC 9110, 13.1.2), because a proxy that
    compresses responses adds it to ETags.
    """
    known = headers.getRawHeaders(b"if-none-match", [])
    tags = {
        tag.strip().removeprefix("W/")
        for value in known
        for tag in value.decode("latin-1").split(",")
    }
    return "*" in tags or f'"{found.mod_revision}"' in tags
