"""A secret, a nonce and frames, for tests that play a peer's side of the handshake."""

from tests.raft_node.peers.base import LIMIT
from uring.raft_node.peers.hello import Hello, HelloRefused, Proof, encode_hello
from uring.raft_node.peers.shared_secret import NONCE_BYTES, Secret
from uring.utils.runtime.frames import encode_frame

SECRET = Secret(b"a secret of thirty-two bytes ...")
NONCE = b"n" * NONCE_BYTES


def frame(greeting: Hello | HelloRefused | Proof) -> bytes:
    """Return ``greeting`` as it is sent."""
    return encode_frame(encode_hello(greeting), LIMIT)
