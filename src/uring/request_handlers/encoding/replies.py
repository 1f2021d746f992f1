"""Converts engine results and errors to status codes and JSON, for REST and the WebSocket API."""

from collections.abc import Callable, Iterator
from http import HTTPStatus
from typing import Any

import msgspec
from attrs import define, field
from msgspec import Struct

from uring.core.auth.tokens import Token
from uring.core.engine.callbacks import Forgotten
from uring.core.keyspace.commands import Refused
from uring.errors import (
    Conflict,
    InternalError,
    MethodNotAllowed,
    OutcomeUnknown,
    PreconditionFailed,
    TooLarge,
    Unauthorized,
    UringError,
    error_class,
)
from uring.request_handlers.arguments import Outcome, Read, Write
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.kv import TxnBody

TITLES = {
    **{each.value: each.phrase for each in HTTPStatus},
    OutcomeUnknown.status: "Outcome Unknown",
}

PIECES_BYTES = 4 << 20
"""If the values in a transaction's reply exceed this many bytes, the reply is encoded in chunks,
over several reactor iterations."""
ESCAPE_BYTES = len("\\u0000")
"""The worst-case JSON size of one byte of a value."""

JSON = b"application/json"
PROBLEM = b"application/problem+json"
BYTES = b"application/octet-stream"
CHALLENGE = b'Bearer realm="uring"'
"""The value of WWW-Authenticate in a response with status 401 (RFC 6750)."""


class Response(Struct, frozen=True, gc=False):
    code: int
    body: bytes
    kind: bytes = JSON
    retry_after: int | None = None
    etag: int | None = None
    """The revision of the value in the body, sent as the ETag header."""
    allow: bytes | None = None

    def headers(self) -> list[tuple[bytes, bytes]]:
        found = [(b"Content-Type", self.kind), (b"Content-Length", b"%d" % len(self.body))]
        # Omit these headers from a 304 Not Modified response, where they would be taken to describe
        # the client's cached value (RFC 9110, 8.6).
        if self.code == 304:
            found.clear()
        if self.etag is not None:
            found.append((b"ETag", b'"%d"' % self.etag))
        if self.retry_after is not None:
            found.append((b"Retry-After", b"%d" % self.retry_after))
        if self.allow is not None:
            found.append((b"Allow", self.allow))
        if self.code == Unauthorized.status:
            found.append((b"WWW-Authenticate", CHALLENGE))
        return found


def phrase(status: int) -> bytes:
    """Return the HTTP reason phrase for a status code."""
    return TITLES[status].encode()


def problem(error: UringError, **more: Any) -> dict[str, Any]:
    """Return the problem details object (RFC 9457) of ``error``."""
    found = {
        "type": "about:blank",
        "title": TITLES[error.status],
        "status": error.status,
        "code": error.code,
        "detail": str(error),
        **more,
    }
    if error.retry_after is not None:
        found["retry_after"] = error.retry_after
    return found


def token_to_json(token: Token) -> dict[str, Any]:
    fields = ("id", "name", "role", "prefixes", "created")
    data = {name: getattr(token, name) for name in fields}
    return {**data, "certificate": True} if token.is_certificate else data


# -- results of commands --------------------------------------------------------------------------


def to_error(result: Any) -> UringError:
    """Convert a failed engine ``result`` to the UringError that the client should get."""
    if isinstance(result, Refused):
        return (error_class(result.code, Conflict.status) or Conflict)(result.reason)
    return result if isinstance(result, UringError) else INTERNAL


# -- replies of the WebSocket ---------------------------------------------------------------------


class _TextReply(Struct, frozen=True, gc=False):
    """The most common kind of reply.  msgspec encodes a struct twice as fast as a dictionary."""

    rid: int
    code: int
    data: str | int | None


type Encode = Callable[[Any], Any]
"""Serializes an outgoing message.  The format is JSON, except for in-process clients."""


def reply(rid: int, code: int, data: Any, encode: Encode = dumps) -> Any:
    if data is None or type(data) is str or type(data) is int:
        return encode(_TextReply(rid, code, data))
    return encode({"rid": rid, "code": code, "data": data})


def refusal(rid: int | None, error: UringError, encode: Encode = dumps, **more: Any) -> Any:
    """Return the reply to a rejected command.  ``more`` adds fields to its "error" object."""
    return encode({"rid": rid, "code": error.status, "data": None, "error": problem(error, **more)})


def result_reply(arguments: Any, result: Any, encode: Encode = dumps) -> Any:
    """Return the encoded reply to a command or query, given the engine's ``result``."""
    if type(result) is Forgotten and not arguments.shows_old_values():
        result = result.result
    if isinstance(result, (UringError, Refused)):
        return refusal(getattr(arguments, "rid", None), to_error(result), encode)
    _, data, error = outcome = arguments.outcome(result)
    if type(error) is PreconditionFailed:
        return refusal(
            getattr(arguments, "rid", None), error, encode, key=arguments.key, revision=data
        )
    return outcome_reply(arguments, outcome, encode)


def result_size(arguments: Write | Read, result: Any) -> int:
    """Return the total size in bytes of the values in the reply for ``result``."""
    return 0 if isinstance(result, (UringError, Refused)) else arguments.size(result)


class LargeReply(Struct, frozen=True):
    """A reply that is encoded lazily.  ``pieces`` yields (chunk, is_last) pairs."""

    size: int
    pieces: Iterator[tuple[bytes, bool]]


def large_reply(arguments: Any, result: Any) -> LargeReply:
    """Like :func:`result_reply`, but defer the encoding until the chunks are consumed."""
    size = result_size(arguments, result)

    def pieces() -> Iterator[tuple[bytes, bool]]:
        if isinstance(arguments, TxnBody) and size > PIECES_BYTES:
            yield reply(getattr(arguments, "rid", 0), 200, None).removesuffix(b"null}"), False
            yield from ((piece, False) for piece in arguments.pieces(result))
            yield b"}", True
        else:
            yield result_reply(arguments, result), True

    return LargeReply(size, pieces())


def outcome_reply(arguments: Any, outcome: Outcome, encode: Encode = dumps) -> Any:
    """Return a reply with the status and data from ``outcome``, ignoring its error.

    For example, the reply to a failed compare-and-swap has the key's current value as its data, and
    no error object.
    """
    status, data, _ = outcome
    return reply(getattr(arguments, "rid", 0), status, data, encode)  # REST requests have no rid.


@define(eq=False)
class BatchReply:
    """Collects the replies to a batch of ``count`` commands, then calls ``done`` with a JSON array.

    A reply that would take the total size above ``bytes_max`` is replaced by an error.
    """

    count: int
    bytes_max: int
    done: Callable[[bytes], None]
    with_rids: bool = True
    """If False, the request ID ``rid``, which is the first field, is removed from each reply."""
    _replies: dict[int, bytes] = field(factory=dict, init=False)
    _size: int = field(default=0, init=False)
    _wasted: int = field(default=0, init=False)
    """The total size of the replies that were encoded but then did not fit."""

    def put_result(self, position: int, arguments: Write | Read, result: Any) -> None:
        """Add the reply for an engine result.  Skip encoding it if it is too large to fit."""
        is_read = isinstance(arguments, Read)
        size = result_size(arguments, result)
        if self._wasted > self.bytes_max:
            # Too much work went into encoding replies that then did not fit.  From here on, assume
            # the worst-case JSON escaping, so that a reply is encoded only if its values will fit.
            size *= ESCAPE_BYTES
        if self._size + size > self.bytes_max:
            self._add(position, self._too_large(getattr(arguments, "rid", 0), is_read))
        else:
            self.put(position, result_reply(arguments, result), is_read)

    def put(self, position: int, reply: bytes, is_read: bool = True) -> None:
        """Add the encoded reply for the command at ``position``.

        A reply that does not fit is replaced by an error: TooLarge if ``is_read`` is true,
        otherwise OutcomeUnknown, because the write has already been applied.
        """
        if self._size + len(reply) > self.bytes_max:
            self._wasted += len(reply)
            rid = msgspec.json.decode(reply[: reply.index(b",")] + b"}")["rid"]
            reply = self._too_large(rid, is_read)
        self._add(position, reply)

    def _add(self, position: int, reply: bytes) -> None:
        if not self.with_rids:
            reply = b"{" + reply.partition(b",")[2]
        self._size += len(reply)
        self._replies[position] = reply
        if len(self._replies) == self.count:
            self.done(b"[%b]" % b",".join([self._replies[n] for n in range(self.count)]))

    def _too_large(self, rid: int | None, is_read: bool) -> bytes:
        why = f"the answers to a list of commands exceed {self.bytes_max} bytes"
        if is_read:
            return refusal(rid, TooLarge(f"{why}; read fewer keys at a time"))
        error = f"the command was carried out, but {why}; read the key to see the result"
        return refusal(rid, OutcomeUnknown(error))


# -- responses of REST ----------------------------------------------------------------------------


def refused(error: UringError, **more: Any) -> Response:
    """Return the HTTP response for ``error``.  ``more`` adds fields to the JSON body."""
    return Response(error.status, dumps(problem(error, **more)), PROBLEM, error.retry_after)


def last_response(error: UringError, *headers: bytes) -> bytes:
    """Return a complete HTTP error response as bytes, to send before closing the connection."""
    response = refused(error)
    lines = [b"HTTP/1.1 %d %b" % (response.code, phrase(response.code)), b"Connection: close"]
    lines += [b"%b: %b" % field for field in response.headers()]
    return b"\r\n".join((*lines, *headers, b"", response.body))


def not_allowed(allow: bytes, advice: str = "") -> Response:
    """Return a 405 response for a path that supports only the methods in ``allow``."""
    detail = f"this path supports {allow.decode()}" + (f"; {advice}" if advice else "")
    body = dumps(problem(MethodNotAllowed(detail)))
    return Response(MethodNotAllowed.status, body, PROBLEM, allow=allow)


INTERNAL = InternalError("the node failed unexpectedly; its log has the details")
