"""The limits for peer connections."""

from attrs import frozen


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
