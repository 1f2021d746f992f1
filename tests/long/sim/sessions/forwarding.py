"""Stands in for the connections between a ``SessionRouter``'s workers."""

from functools import partial

from tests.long.sim.remote import DELAY
from tests.long.sim.routers.forwarding import SimForwarding
from uring.client.routers.refusal import EXITED, UNREACHABLE
from uring.client.workers.channel import Hello
from uring.core.recipes.rings.state import Parties
from uring.utils.runtime.base import resolve

HANDSHAKE_SECONDS = 0.3


class SessionForwarding(SimForwarding):
    """Tells a closed port from a silent one, as ``Pool`` does."""

    def __init__(self, process):
        super().__init__(process)
        self.pools = set()
        """The numbers of the peers that a real worker would monitor, and report to the doctor."""

    def cut(self, lease):
        self.pools.discard(lease)
        super().cut(lease)

    async def probe(self, peer):
        self.pools.add(peer.lease)
        target = self._world.processes[peer.address]
        refusal = await self._connect(target, peer)
        if refusal == UNREACHABLE:
            self._process.checks.missed(target)
        return refusal

    async def _connect(self, target, peer):
        process = self._process
        await process.sleep(DELAY)
        own = process.owners.identity
        if own is None:
            process.checks.require(not process.checks.leases, "serve", "has lost its credentials")
            return UNREACHABLE
        silent_until = max(
            self.isolated_until, target.forwarding.isolated_until, target.paused_until
        )
        if self._world.now < silent_until:
            await process.sleep(HANDSHAKE_SECONDS)
            return UNREACHABLE
        if target.has_ended or target.is_closed:
            return EXITED
        parties = Parties(own.name, own.lease, peer.name, peer.lease)
        handler = await target.owners._handler_for(Hello(own.group, parties, b"", b""))
        return None if handler.secret == own.secret else UNREACHABLE

    async def attempt(self, request, deadline, peer, may_claim):
        process = self._process
        target = process if peer is None else self._world.processes[peer.address]
        if peer is None:
            refusal = await process.offer(request, may_claim, deadline)
        else:
            offer = partial(target.offer, request, may_claim, deadline)
            refusal = await self.probe(peer) or await self._exchange(target, peer, offer)
        if refusal is not None:
            request.refusals[target] = refusal
        return refusal

    async def _exchange(self, target, peer, offer):
        if peer.lease not in self.pools:  # it was cut during the handshake
            return UNREACHABLE
        self._world.operations["forwarded"] += 1
        reply = self._process.runtime.future()

        async def serve():
            self._send(self._process, partial(resolve, reply, await offer()), reply)

        self._exchanges[reply] = peer.lease
        self._send(target, lambda: target.spawn(serve()), reply)
        try:
            return await reply
        finally:
            del self._exchanges[reply]
