"""Strict decoding of REST paths and query strings.  Invalid input raises BadRequest."""

from __future__ import annotations

import re
from typing import Any, TypeVar
from urllib.parse import unquote_to_bytes

from msgspec import Struct
from twisted.web.http import parse_qs

from uring.errors import BadRequest
from uring.request_handlers.arguments import Consistency
from uring.request_handlers.encoding.decode import convert

T = TypeVar("T", bound=Struct)

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")


class ReadParameters(Struct, frozen=True):
    consistency: Consistency = "linearizable"

    def is_stale(self) -> bool:
        """Return whether the node may respond immediately from its local, possibly stale, state."""
        return self.consistency == "stale"


def parse_query(uri: bytes, shape: type[T], strict: bool = False) -> T:
    """Parse the query string into the struct type ``shape``.

    Unknown parameters are ignored.  If ``strict`` is true, they are rejected instead, except for
    ``consistency``.
    """
    found: dict[str, str] = {}
    known = shape.__struct_encode_fields__
    query = uri.partition(b"?")[2]
    for name, values in parse_qs(query, keep_blank_values=True).items() if query else ():
        text = name.decode("utf-8", "replace")
        if text not in known:
            if strict and text != "consistency":
                raise BadRequest(f"unknown parameter; use {', '.join(known)}")
            continue
        if len(values) > 1:
            raise BadRequest(f"{text} must be given only once")
        found[text] = _decode(values[0])
    return convert(found, shape)


def refuse_query(uri: bytes) -> None:
    """Raise BadRequest if the query string of an action has options.

    Ignoring one, such as ``?prefix=a`` or ``?dry_run=true``, would do more than the caller asked.
    """
    names = {each.partition(b"=")[0] for each in uri.partition(b"?")[2].split(b"&")}
    if names - {b"", b"consistency"}:
        raise BadRequest("this route takes no query parameters; its options go in the JSON body")


def text_after(uri: bytes, prefix: bytes) -> str:
    """Return the part of the path after ``prefix``, percent-decoded once."""
    text = _decode(unquote_to_bytes(uri.partition(b"?")[0][len(prefix) :]))
    if _CONTROL.search(text):
        raise BadRequest(
            "a path cannot contain control characters; use the WebSocket for such keys"
        )
    return text


def name_in(request: Any) -> str:
    """Return the decoded second path segment, as in ``/partitions/<name>``.

    Handlers use this because the argument that klein passes them may still be percent-encoded.
    """
    return text_after(request.path.split(b"/")[2], b"")


def job_name_in(request: Any) -> str:
    """Like :func:`name_in`, but allow control characters, which job names may contain."""
    return _decode(unquote_to_bytes(request.path.split(b"/")[2]))


def parse_id(text: str, least: int = 1) -> int:
    digits = text.isascii() and text.isdecimal() and len(text) < 20
    if not (digits and least <= int(text) < 1 << 63):
        raise BadRequest(f"the path must have an integer from {least}, not {text[:64]!r}")
    return int(text)


def _decode(text: bytes) -> str:
    try:
        return text.decode("utf-8")
    except UnicodeDecodeError:
        raise BadRequest("the percent-escapes in the URL are not valid UTF-8") from None
