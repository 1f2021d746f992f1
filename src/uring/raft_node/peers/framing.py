"""Length-prefixed framing (four bytes, big-endian), and the limits for peer connections."""

from __future__ import annotations

import struct
from collections.abc import Iterator

from attrs import define, field, frozen

_LENGTH = struct.Struct(">I")
HEAD_BYTES = _LENGTH.size


@frozen(kw_only=True)
class PeerLimits:
    """Limits for connections between nodes, and for the port that they share with clients.

    Sizes are in bytes, times in seconds.
    """

    frame_bytes: int = 64 * 1024 * 1024
    """Maximum size of a frame between nodes.  A larger frame closes the connection, so use the
    same limit on all nodes."""
    outbox_bytes: int = 32 * 1024 * 1024
    """Maximum data queued for a slow peer.  Further frames are dropped and resent later."""
    hello_seconds: float = 5.0
    """The handshake timeout between nodes."""
    frame_seconds: float = 10.0
    """Time allowed between the first and last bytes of a peer's frame."""
    strangers: int = 64
    """Maximum unauthenticated peer connections.  Additional connections are closed."""
    strangers_per_address: int = 16
    """Like ``peer_strangers``, but per address."""
    silence_seconds: float = 5.0
    """Time allowed for a new connection to send its first bytes."""
    undecided: int = 1024
    """Maximum connections not yet identified as client or peer.  At the limit, the node closes
    the oldest of them."""
    clients_per_address: int = 5000
    """Like ``connections``, but per client address."""


class FrameError(ValueError):
    """A frame is empty or larger than the limit."""


def encode_frame(payload: bytes, limit: int) -> bytes:
    """Return ``payload`` prefixed with its length.

    Raises :exc:`FrameError` if the payload is empty or longer than ``limit``.
    """
    _check(len(payload), limit)
    return _LENGTH.pack(len(payload)) + payload


def _check(length: int, limit: int) -> None:
    if not 0 < length <= limit:
        raise FrameError(f"a frame of {length} bytes; 1 to {limit} are allowed")


@define
class FrameDecoder:
    """Splits a byte stream into frames.

    An oversized frame is rejected as soon as its length prefix arrives, without waiting for its
    body.  Received pieces are joined only when a frame is complete, so each byte is copied once.
    """

    limit: int
    """The maximum frame size in bytes.  It may be changed between frames."""
    _pieces: list[bytes] = field(factory=list, init=False)
    _held: int = field(default=0, init=False)
    _wanted: int = field(default=HEAD_BYTES, init=False)
    """How many bytes must be buffered before it is worth parsing again."""

    @property
    def is_empty(self) -> bool:
        """Whether no partial frame is buffered."""
        return self._held == 0

    def feed(self, data: bytes) -> Iterator[bytes]:
        """Buffer ``data`` and yield each frame that is now complete.

        The caller must exhaust the iterator.  Raises :exc:`FrameError` if a frame is empty or
        exceeds the limit.
        """
        self._pieces.append(data)
        self._held += len(data)
        if self._held < self._wanted:
            return
        stream = b"".join(self._pieces)
        position = 0
        end = self._held
        self._wanted = HEAD_BYTES
        while end - position >= HEAD_BYTES:
            (length,) = _LENGTH.unpack_from(stream, position)
            _check(length, self.limit)
            after = position + HEAD_BYTES + length
            if after > end:
                self._wanted = HEAD_BYTES + length
                break
            yield stream[position + HEAD_BYTES : after]
            position = after
        self._held = end - position
        self._pieces = [stream[position:]] if self._held else []
