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
"""How long a starting worker waits for the cluster's first response before it goes on."""


class Peer(NamedTuple):
    """Another worker's name, lease and address.  A ``SessionRouter`` puts its tag in ``lease``."""

    name: str
    lease: int
    address: str


class Identity(NamedTuple):
    """The credentials that this worker presents when it connects to another worker."""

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
    """Return the refusal to show a client: ``refusal``, or one that blames the cluster.

    The cluster is blamed if this worker cannot renew its own ``lease``, which suggests an outage.
    """
    is_overdue = lease is None or lease.seconds_left < lease.ttl / 2
    if refusal is not None and refusal.code not in ("failed", "full") and is_overdue:
        return NO_CLUSTER
    return refusal


class Forwarding(Protocol):
    """The interface to the connections over which workers forward requests to each other."""

    sockets: str
    """An ID that is equal for the workers that share their listening sockets, or "" if unknown."""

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
    """The word for this group of workers in messages: "router" or "ring"."""
    subject: str
    table: KeyTable
    stopping: Stopping
    network: Network
    reports: Reports

    @property
    def lease(self) -> HeldLease | None:
        """The lease under which this worker is registered in the cluster, or None."""

    @property
    def identity(self) -> Identity | None: ...

    @property
    def patience(self) -> float:
        """How long a worker with a valid lease may be silent before its connections are cut."""

    async def start(self, forwarding: Forwarding) -> None:
        """Accept forwarded requests, and register this worker.  A cluster outage is no error."""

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
        """Stop accepting forwarded requests.  Revoke the lease if all lifespans have exited."""
