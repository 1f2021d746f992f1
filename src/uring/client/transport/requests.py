"""The requests that a transport sends, and their responses."""

from collections.abc import Callable, Mapping
from typing import Any, NamedTuple, Protocol, Self

from uring.client.errors import error_from
from uring.client.transport.json_text import json_or_text
from uring.errors import OutcomeUnknown, Unavailable, UringError


class Status:
    """The base class for responses, with an HTTP status ``code`` and any ``error`` details."""

    __slots__ = ()
    code: int
    error: Any

    def expect(self, *codes: int) -> Self:
        """Return this response if its status is one of ``codes``, or else raise UringError."""
        if self.code in codes:
            return self
        raise self.exception()

    def exception(self) -> UringError:
        """Return the exception that describes a failed command, without raising it."""
        return error_from(self.code, self.error)


class Answer(Status):
    """A node's response to a request.  ``rid`` is the WebSocket request ID, or None for HTTP."""

    __slots__ = ("cluster", "code", "data", "error", "etag", "is_repeated", "rid")

    def __init__(
        self, rid: int | None, code: int, data: Any, error: Any = None, etag: str = ""
    ) -> None:
        self.rid = rid
        self.code = code
        self.data = data
        self.error = error
        self.etag = etag
        self.cluster = ""
        """The cluster's ID, if an HTTP response has it."""
        self.is_repeated = False
        """Whether an earlier attempt, whose response was lost, may have taken effect."""

    @classmethod
    def of(cls, code: int, body: bytes, etag: str = "", cluster: str = "") -> Self:
        data = json_or_text(body)
        answer = cls(None, code, data, data, etag)
        answer.cluster = cluster
        return answer


class Sendable(Protocol):
    """Anything that a transport can send: a :class:`Request` or a ``Command``."""

    @property
    def is_read(self) -> bool: ...
    @property
    def repeatable(self) -> bool: ...
    @property
    def accepts(self) -> int: ...
    def unanswered(self, reason: str) -> UringError: ...
    def for_http(self) -> Request | None: ...


class Request(NamedTuple):
    method: str
    path: str
    body: bytes | None = None
    headers: Mapping[str, str] = {}
    repeatable: bool = False
    """Whether the request can safely be resent when its outcome is unknown."""
    accepts: int = 0
    """An HTTP error status that is returned to the caller, instead of causing a retry."""

    @property
    def is_read(self) -> bool:
        return self.method == "GET"

    def unanswered(self, reason: str) -> UringError:
        return unanswered(self.is_read, reason)

    def for_http(self) -> Self:
        return self


def unanswered(is_read: bool, reason: str) -> UringError:
    """Return the error for a lost response: Unavailable for reads, OutcomeUnknown for writes."""
    if is_read:
        return Unavailable(reason)
    return OutcomeUnknown(f"{reason}; the request may still take effect")


def authorization(token: str | None) -> dict[str, str]:
    """Return the Authorization header for ``token``, or raise ValueError if it is malformed."""
    if token is None:
        return {}
    if not token or not token.isascii() or not token.isprintable() or " " in token:
        # Keep the token out of the message, because it may be a real secret with a typo.
        raise ValueError("this is not a token; a token has the form ID.SECRET, without spaces")
    return {"Authorization": f"Bearer {token}"}


# -- feeds: the messages that a node keeps sending for one request, such as a watch ----------------


class Feed:
    """Delivers a stream of messages, such as watch events, to a consumer across reconnections.

    ``on_message`` receives each message in the WebSocket's format.  ``on_end`` is called when the
    current source ends, unless it was stopped with :meth:`close`.
    """

    __slots__ = ("_on_end", "_stop", "can_move", "on_message")

    def __init__(
        self, on_message: Callable[[dict[str, Any]], None], on_end: Callable[[], None]
    ) -> None:
        self.on_message = on_message
        self._on_end = on_end
        self.can_move = True
        """Whether the feed can resume on another node without losing messages."""
        self._stop: Callable[[], object] | None = None

    @property
    def is_open(self) -> bool:
        return self._stop is not None

    def open(self, stop: Callable[[], object]) -> None:
        """Attach a new source of messages.  ``stop`` is the function that stops that source."""
        self._stop = stop

    def close(self) -> None:
        """Stop the current source without notifying the consumer."""
        stop, self._stop = self._stop, None
        if stop is not None:
            stop()

    def end(self) -> None:
        """Stop the current source, and notify the consumer."""
        if self.is_open:
            self.close()
            self._on_end()


class Subscriber(Protocol):
    """A connection that can deliver streams of messages, such as watch events, to a Feed."""

    def subscribe(self, name: str, fields: dict[str, Any], feed: Feed) -> None:
        """Send a streaming command, and deliver its messages, including any error, to ``feed``."""
