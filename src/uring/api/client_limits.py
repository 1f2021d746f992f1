"""The limits for clients.  Their docstrings are shown in docs/reference/limits.md."""

from __future__ import annotations

from attrs import frozen

from uring.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX


@frozen(kw_only=True)
class Limits:
    """Sizes are bytes, times are seconds."""

    body_bytes: int = 2 * VALUE_BYTES_MAX  # the largest value fits, even if JSON escapes a part
    """An HTTP request body.  A larger one gets 413."""
    message_bytes: int = 2 * VALUE_BYTES_MAX
    """A WebSocket or gRPC message.  A larger one closes the WebSocket with 1009."""
    uri_bytes: int = 3 * KEY_BYTES_MAX + 512  # the longest key with every byte percent-escaped
    """An HTTP path, including the query.  A longer one gets 414."""
    batch_commands: int = 1024  # applying them takes some milliseconds
    """Commands per batch.  A larger batch gets 400."""
    batch_answer_bytes: int = 8 * 1024 * 1024
    """All replies to a batch.  Replies that do not fit become errors."""
    in_flight: int = 4096
    """Pending commands per WebSocket.  The node then stops reading until it has replied."""
    subscriptions: int = 64  # each one has a buffer
    """Subscriptions per WebSocket.  More get 400."""
    streams: int = 10_000  # all threads and tasks of a process share one WebSocket
    """Watches and locks per WebSocket.  More get 400."""
    fragments: int = 4096  # even empty frames take memory
    """Frames per message.  More close the WebSocket with 1008."""
    turn_bytes: int = 256 * 1024
    """Reply data per write.  Larger replies are split."""
    backlog_bytes: int = 16 * 1024 * 1024
    """Replies buffered for a slow client, which is then disconnected."""
    connections: int = 20_000
    """Client connections.  More get 503, and are closed."""
    token_failures: int = 20
    """Invalid tokens per address within ``token_failure_seconds``.  More get 429."""
    token_failure_seconds: float = 60.0
    """The window for ``token_failures``."""
    header_seconds: float = 5.0
    """The timeout for a request's headers, from its first byte."""
    body_seconds: float = 30.0
    """The timeout for a whole request, from its first byte."""
    idle_seconds: float = 60.0
    """The idle timeout between requests."""
    ping_seconds: float = 20.0
    """The WebSocket ping interval and pong timeout."""
