"""The limits for clients.  Their docstrings are shown in docs/reference/limits.md."""

from __future__ import annotations

from attrs import frozen

from uring.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX


@frozen(kw_only=True)
class Limits:
    """Sizes are bytes, times are seconds."""

    body_bytes: int = 2 * VALUE_BYTES_MAX  # the largest value fits, even if JSON escapes a part
    """The body of an HTTP request.  A larger one gets 413."""
    message_bytes: int = 2 * VALUE_BYTES_MAX
    """A message of a WebSocket or of gRPC.  A larger one closes the WebSocket with 1009."""
    uri_bytes: int = 3 * KEY_BYTES_MAX + 512  # the longest key with every byte percent-escaped
    """The path of an HTTP request, with its query.  A longer one gets 414."""
    batch_commands: int = 1024  # applying them takes some milliseconds
    """The commands in a list.  A longer list gets 400."""
    batch_answer_bytes: int = 8 * 1024 * 1024
    """All replies to a list of commands.  Those that do not fit are replaced by errors."""
    in_flight: int = 4096
    """The unanswered commands of a WebSocket.  The node then reads no more until it has replied."""
    subscriptions: int = 64  # each one has a buffer
    """The subscriptions of a WebSocket.  A further one gets 400."""
    streams: int = 10_000  # all threads and tasks of a process share one WebSocket
    """The watches and locks of a WebSocket.  A further one gets 400."""
    fragments: int = 4096  # even empty frames take memory
    """The frames of a message.  More of them close the WebSocket with 1008."""
    turn_bytes: int = 256 * 1024
    """The replies that are sent with one write.  Larger ones are sent in several pieces."""
    backlog_bytes: int = 16 * 1024 * 1024
    """The unsent replies of a client that does not read.  Its connection is then closed."""
    connections: int = 20_000
    """All connections of clients.  A further one gets 503, and is closed."""
    token_failures: int = 20
    """Wrong tokens from one address within ``token_failure_seconds``.  Further ones get 429."""
    token_failure_seconds: float = 60.0
    """The period in which ``token_failures`` are counted."""
    header_seconds: float = 5.0
    """The time from the first byte of a request to the end of its headers."""
    body_seconds: float = 30.0
    """The time from the first byte of a request to its last."""
    idle_seconds: float = 60.0
    """The time between two requests of a connection."""
    ping_seconds: float = 20.0
    """The time between pings on a WebSocket, and the time limit for each pong."""
