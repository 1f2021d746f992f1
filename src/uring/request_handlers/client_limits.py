"""The limits for clients.  Their docstrings are shown in docs/reference/limits.md."""

from attrs import frozen

from uring.core.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX


@frozen(kw_only=True)
class Limits:
    """Per-client and per-node limits.  Sizes are in bytes, and times are in seconds."""

    # Fits the largest value, even if JSON escaping makes it somewhat longer.
    body_bytes: int = 2 * VALUE_BYTES_MAX
    """Maximum HTTP request body size.  Larger requests fail with status 413."""
    message_bytes: int = 2 * VALUE_BYTES_MAX
    """Maximum WebSocket or gRPC message size.  Oversized WebSocket messages close the connection
    with code 1009."""
    # Fits the longest key, even if every byte is percent-encoded.
    uri_bytes: int = 3 * KEY_BYTES_MAX + 512
    """Maximum length of an HTTP path and query.  Longer URLs fail with status 414."""
    batch_commands: int = 1024  # Applying a full batch takes a few milliseconds.
    """Maximum commands per batch.  Larger batches fail with status 400."""
    batch_answer_bytes: int = 8 * 1024 * 1024
    """Maximum total size of a batch's replies.  Replies that do not fit are replaced by errors."""
    in_flight: int = 4096
    """Maximum pending commands per WebSocket.  At the limit, the node pauses reading from that
    connection."""
    subscriptions: int = 64  # Each subscription has its own buffer.
    """Maximum subscriptions per WebSocket.  Further subscriptions fail with status 400."""
    # This is high because all of a process's threads and tasks share one WebSocket.
    streams: int = 10_000
    """Maximum watches and locks per WebSocket.  Further watches or locks fail with status 400."""
    fragments: int = 4096  # Even empty frames use memory.
    """Maximum frames per WebSocket message.  Exceeding this limit closes the connection with code
    1008."""
    turn_bytes: int = 256 * 1024
    """Maximum bytes per socket write.  Larger replies are sent in several writes."""
    backlog_bytes: int = 16 * 1024 * 1024
    """Maximum data buffered for a slow client before it is disconnected."""
    connections: int = 20_000
    """Maximum client connections.  Additional connections fail with status 503."""
    token_failures: int = 20
    """Maximum failed authentications per address.  Further failures return status 429."""
    token_failure_seconds: float = 60.0
    """The period over which ``token_failures`` are counted."""
    header_seconds: float = 5.0
    """Time allowed between a request's first byte and the end of its headers."""
    body_seconds: float = 30.0
    """Time allowed between a request's first and last bytes."""
    idle_seconds: float = 60.0
    """The idle timeout between requests."""
    ping_seconds: float = 20.0
    """The WebSocket ping interval and pong timeout."""
