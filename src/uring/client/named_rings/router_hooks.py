"""The interface through which ``RingRouter`` takes part in its worker's life."""

from typing import Protocol

from uring.client.named_rings.membership import Membership
from uring.client.named_rings.resources import Resources, VnodeHooks
from uring.client.named_rings.serving import Admission
from uring.client.workers.channel import Hello
from uring.client.workers.port import ConnectionHandler


class RouterHooks(VnodeHooks, Protocol):
    """Lets a router use the worker's port, and end its keys before their vnode moves."""

    async def handler_for(self, hello: Hello) -> ConnectionHandler:
        """Answer a connection for forwarding; see :data:`Service`."""

    def note_opened(self) -> None:
        """Called once the worker has its directory and its port, and needs only the cluster."""

    def note_joined(
        self, resources: Resources, membership: Membership, admission: Admission
    ) -> None:
        """Called after the first join, with the parts of the worker that serve requests."""
