"""The limits for clients, with their reasons."""

from __future__ import annotations

from attrs import frozen

from uring.keyspace.limits import KEY_BYTES_MAX, VALUE_BYTES_MAX


@frozen(kw_only=True)
class Limits:
    """Sizes are bytes, times are seconds."""

    body_bytes: int = 2 * VALUE_BYTES_MAX
    """A value of the largest size fits, even if JSON escapes a part of it."""
    message_bytes: int = 2 * VALUE_BYTES_MAX
    """The same for a WebSocket message."""
    uri_bytes: int = 3 * KEY_BYTES_MAX + 512
    """The longest key with every byte percent-escaped."""
    batch_commands: int = 1024
    """Commands in a list; applying them takes some milliseconds."""
    batch_answer_bytes: int = 8 * 1024 * 1024
    """All replies to a list of commands."""
    in_flight: int = 4096
    """Unanswered commands of a WebSocket; the node reads no more messages beyond this."""
    subscriptions: int = 64
    """Subscriptions of a WebSocket; each may have 128 KiB in a buffer."""
    streams: int = 10_000
    """Watches and locks of a WebSocket.  All threads and tasks of a process share one."""
    fragments: int = 4096
    """Frames of a WebSocket message; even empty frames take memory."""
    turn_bytes: int = 256 * 1024
    """Replies that are sent with one write."""
    backlog_bytes: int = 16 * 1024 * 1024
    """Unsent replies of a slow client; the connection is closed beyond this."""
    connections: int = 20_000
    """All connections of clients."""
    token_failures: int = 20
    """Wrong tokens from one address within ``token_failure_seconds``; then the status is 429."""
    token_failure_seconds: float = 60.0
    header_seconds: float = 5.0
    """The time from the first byte of a request to the end of its headers."""
    body_seconds: float = 30.0
    """The time from the first byte of a request to its last."""
    idle_seconds: float = 60.0
    """The time between two requests of a connection."""
    ping_seconds: float = 20.0
    """The time between pings on a WebSocket, and the time limit for each pong."""
