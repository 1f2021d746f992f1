"""How the bodies of requests and responses travel between an entry and an owner."""

from collections.abc import Iterable, Iterator

from uring.integrations.asgi.interface import Message, Scope

PIECE_BYTES = 256 << 10


def may_have_body(scope: Scope) -> bool:
    """Return False if the headers show that the request has no body, so none needs to travel."""
    if scope["type"] != "http" or not scope.get("http_version", "").startswith("1"):
        return True
    # Outer middleware that decompresses a body removes its length.
    has_body: bool = scope["method"] in ("POST", "PUT", "PATCH")
    for name, value in scope["headers"]:
        if name == b"transfer-encoding":
            return True
        if name == b"content-length":
            has_body = value != b"0"
    return has_body


def in_pieces(message: Message) -> Iterable[Message]:
    """Split a large body, so that neither worker holds a second copy of it."""
    body = message.get("body") or b""
    return (message,) if len(body) <= PIECE_BYTES else _split(message, memoryview(body))


def _split(message: Message, view: memoryview) -> Iterator[Message]:
    for start in range(0, len(view), PIECE_BYTES):
        end = start + PIECE_BYTES
        has_more = end < len(view) or message.get("more_body", False)
        yield {**message, "body": view[start:end], "more_body": has_more}
