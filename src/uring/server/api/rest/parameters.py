"""Strict decoding of REST paths and query strings.  Invalid input raises BadRequest."""

import re
from collections.abc import Collection
from typing import Any
from urllib.parse import parse_qsl, unquote_to_bytes

from msgspec import Struct

from uring.errors import BadRequest
from uring.request_handlers.arguments import Consistency
from uring.request_handlers.encoding.decode import convert
from uring.utils.inputs.misspellings import quoted

_CONTROL = re.compile(r"[\x00-\x1f\x7f]")
_EMPTY_BODY = re.compile(rb"\s*+(?:\{\s*+\}|null)?\s*+")


class ReadParameters(Struct, frozen=True):
    consistency: Consistency = "linearizable"

    def is_stale(self) -> bool:
        """Return whether the node may respond immediately from its local, possibly stale, state."""
        return self.consistency == "stale"


def parse_query[T: Struct](uri: bytes, shape: type[T], strict: bool = False) -> T:
    """Parse the query string into the struct type ``shape``.

    Unknown parameters are ignored.  If ``strict`` is true, they are rejected instead, except for
    ``consistency``.
    """
    found: dict[str, str] = {}
    known = shape.__struct_encode_fields__
    for name, value in _pairs(uri):
        if name not in known:
            if strict and name != "consistency":
                raise BadRequest(f"unknown parameter; use {', '.join(known)}")
            continue
        if name in found:
            raise BadRequest(f"{name} must be given only once")
        found[name] = _decode(value.encode("latin-1"))
    return convert(found, shape)


def _pairs(uri: bytes) -> list[tuple[str, str]]:
    """Return the query's names and values, as Latin-1.  Twisted would also split at ";"."""
    query = uri.partition(b"?")[2].decode("latin-1")
    return parse_qsl(query, keep_blank_values=True, encoding="latin-1") if query else []


def refuse_unknown_parameters(uri: bytes, known: Collection[str], advice: str) -> None:
    """Raise BadRequest if the query of a request that changes something has other names.

    Ignoring one, such as ``?prefix=a`` or ``?dry_run=true``, would do more than the caller asked.
    """
    for name, _ in _pairs(uri):
        if name not in known and name != "consistency":
            takes = f"only {' and '.join(known)}" if known else "no parameters"
            raise BadRequest(f"this route takes {takes} in its query, not {quoted(name)}; {advice}")


def refuse_body(body: bytes) -> None:
    """Raise BadRequest if a request that changes something has a body that its route ignores.

    That body may be meant to narrow the change.  Some libraries always send an empty object.
    """
    if not _EMPTY_BODY.fullmatch(body):
        raise BadRequest(
            "this route takes no body, and would ignore its fields; send the request without one, "
            "or see GET /openapi.json for the route that has such options"
        )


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
