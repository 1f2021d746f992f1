"""How two workers prove to each other that they know their ring's or their router's secret."""

import hashlib
import hmac

import msgspec

from uring.client.workers.channel import (
    HANDSHAKE_SECONDS,
    NONCE_BYTES,
    PEER_BYTES,
    Challenge,
    Channel,
    Hello,
    Welcome,
)
from uring.client.workers.errors import StepFailed, StepTimedOut
from uring.core.recipes.rings.state import Parties
from uring.errors import UringError
from uring.utils.runtime.base import Runtime
from uring.utils.runtime.network import Network

TRANSFER = ""
FORWARDING = "forwarding "
"""The purposes of a connection.  Both proofs cover it, so a worker of a release that knows only
transfers refuses any other connection."""


def proof(secret: bytes, role: str, ring: str, parties: Parties, *nonces: bytes) -> bytes:
    """Return what the sender or the receiver shows to prove that it is a worker."""
    return hmac.digest(
        secret, msgspec.msgpack.encode((role, ring, parties, nonces)), hashlib.sha256
    )


async def connect(
    runtime: Runtime,
    network: Network,
    address: str,
    channel: Channel,
    *,
    secret: bytes,
    ring: str,
    parties: Parties,
    purpose: str,
) -> None:
    """Connect ``channel``, and make sure that it leads to the receiver.  Raises StepFailed."""
    try:
        stream = await network.connect(address, channel, HANDSHAKE_SECONDS)
    except (UringError, ValueError) as error:
        kind = StepTimedOut if isinstance(error.__cause__, TimeoutError) else StepFailed
        raise kind(str(error)) from error
    channel.connection_made(stream)
    challenge = await channel.receive(Challenge)
    nonces = challenge.nonce, runtime.random_bytes(NONCE_BYTES)
    own = proof(secret, f"{purpose}sender", ring, parties, *nonces)
    channel.send(Hello(ring, parties, nonces[1], own, purpose))
    expected = proof(secret, f"{purpose}receiver", ring, parties, *nonces)
    if not hmac.compare_digest((await channel.receive(Welcome)).proof, expected):
        raise StepFailed(f"the process at {address} is not a worker of this {channel.kind}")
    channel.limit = PEER_BYTES


async def challenge(runtime: Runtime, channel: Channel) -> tuple[Hello, bytes]:
    """Ask an incoming connection who it is.  Return its unverified reply, and the nonce."""
    nonce = runtime.random_bytes(NONCE_BYTES)
    await channel.until_connected()
    channel.send(Challenge(nonce))
    return await channel.receive(Hello), nonce


def welcome(channel: Channel, hello: Hello, nonce: bytes, secret: bytes) -> None:
    """Verify the reply to :func:`challenge`, and send the own proof.  Raises StepFailed."""
    covered = hello.ring, hello.parties, nonce, hello.nonce
    if not hmac.compare_digest(hello.proof, proof(secret, f"{hello.purpose}sender", *covered)):
        raise StepFailed(f"the sender does not know the {channel.kind}'s secret")
    channel.limit = PEER_BYTES
    channel.send(Welcome(proof(secret, f"{hello.purpose}receiver", *covered)))
