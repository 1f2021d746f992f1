"""``Owners``, the interface through which the ASGI middleware finds a key's owner in any router."""

from collections.abc import Awaitable
from typing import NamedTuple, Protocol

from uring.client.leases.renewal import HeldLease
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.refusal import NO_CLUSTER, Refusal
from uring.client.routers.stopping import Stopping
from uring.client.routers.uses import Use
from uring.client.workers.channel import Channel
from uring.client.workers.reports import Reports
from uring.core.recipes.rings.state import Parties
from uring.utils.runtime.network import Network

CONTACT_SECONDS = 2.0
"""How long a startup waits for a first response of the cluster."""


class Peer(NamedTuple):
    """Another worker, under one lease.  For a ``SessionRouter``, ``lease`` encodes its tag."""

    name: str
    lease: int
    address: str


class Identity(NamedTuple):
    """This worker's credentials for a handshake."""

    group: str
    """The name of the router or of the ring."""
    name: str
    lease: int
    secret: bytes


class Attempt(Protocol):
    def __call__(
        self, peer: Peer | None, may_claim: bool, may_evict: bool = False, /
    ) -> Awaitable[Refusal | None]:
        """Offer a request to ``peer``, or with None to this worker.  Return its refusal, if any.

        The worker may claim the key if ``may_claim``, and end another one for it if ``may_evict``.
        """


def explain(refusal: Refusal | None, lease: HeldLease | None) -> Refusal | None:
    """Return ``refusal``, or NO_CLUSTER if this worker has trouble renewing its own ``lease``.

    An outage of the cluster also stops the owners, so it is then the likely cause.
    """
    is_overdue = lease is None or lease.seconds_left < lease.ttl / 2
    if refusal is not None and refusal.code not in ("failed", "full") and is_overdue:
        return NO_CLUSTER
    return refusal


class Forwarding(Protocol):
    """The connections between workers."""

    sockets: str
    """Identifies the listening sockets of this worker's server, if they are known."""

    async def probe(self, peer: Peer) -> Refusal | None:
        """Ping a worker.  Return None if it responds, and otherwise UNREACHABLE or EXITED."""

    def accept(self, channel: Channel, parties: Parties) -> None:
        """Take over an incoming connection, whose handshake has succeeded."""

    def cut(self, lease: int, is_still_entry: bool = False) -> None:
        """Close the connections to and from the worker whose ``lease`` has ended.

        With ``is_still_entry``, keep those on which that worker forwards to this one.
        """


class Owners(Protocol):
    kind: str
    """Whether the workers form a "router" or a "ring"."""
    subject: str
    table: KeyTable
    stopping: Stopping
    network: Network
    reports: Reports

    @property
    def lease(self) -> HeldLease | None:
        """The lease under which this worker has joined, if it has."""

    @property
    def identity(self) -> Identity | None: ...

    @property
    def patience(self) -> float:
        """How long a worker with a valid lease may be silent before its connections are cut."""

    async def start(self, forwarding: Forwarding) -> None:
        """Open the port, and join.  An unreachable cluster does not make this fail."""

    async def route(self, key: str, attempt: Attempt, deadline: float) -> Refusal | None:
        """Offer a request to workers until one takes it, or return why none has."""

    async def acquire(
        self, key: str, use: Use, may_claim: bool, deadline: float
    ) -> LiveKey | Refusal:
        """Add ``use`` to ``key``, if this worker owns the key or can become its owner."""

    async def has_recorded_keys(self) -> bool:
        """Return whether the cluster records any key's owner.  Raises UringError."""

    def stop(self, deadline: float) -> None:
        """Begin to end the keys.  Their uses are interrupted at ``deadline``."""

    async def close(self) -> None:
        """Close the port, and revoke the lease, unless a key's lifespan has yet to exit."""
