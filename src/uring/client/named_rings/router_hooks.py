"""The callbacks through which a ring's worker drives the ``RingRouter`` that is built on it."""

from typing import Protocol

from uring.client.named_rings.membership import Membership
from uring.client.named_rings.resources import Resources, VnodeHooks
from uring.client.named_rings.serving import Admission
from uring.client.workers.channel import Hello
from uring.client.workers.port import ConnectionHandler


class RouterHooks(VnodeHooks, Protocol):
    """Lets a router share the worker's port, and stop its work on a vnode before that moves."""

    async def handler_for(self, hello: Hello) -> ConnectionHandler:
        """Return the handler for a connection on which another worker forwards requests."""

    def note_opened(self) -> None:
        """Called once the worker has opened its directory and its port, before it joins."""

    def note_joined(
        self, resources: Resources, membership: Membership, admission: Admission
    ) -> None:
        """Called after the first join, with the parts of the worker that serve requests."""
