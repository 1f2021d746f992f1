"""Stands in for the connections between workers.  They can be late, break or be refused."""

from functools import partial

from tests.long.sim.actors import violated
from tests.long.sim.remote import DELAY
from uring.client.routers.refusal import Refusal
from uring.client.workers.channel import Hello
from uring.client.workers.errors import SessionEnded
from uring.core.recipes.rings.state import Parties
from uring.utils.runtime.base import resolve

UNREACHABLE = Refusal("busy", "the key's owner cannot be reached")
LATE_SECONDS = (0.05, 1.5)


class SimForwarding:
    """See ``owners.Forwarding``.  A killed peer stays silent, so only ``cut`` ends the wait."""

    sockets = ""

    def __init__(self, process):
        self.isolated_until = 0.0
        self._process = process
        self._world = process.world
        self._exchanges = {}
        """The peer's lease for each reply that is awaited."""

    def cut(self, lease):
        process = self._process
        if self._world.plot.keeps_leases and not process.is_stopping:
            membership = process.owners._membership
            if membership.lease is None and membership._has_registered:
                violated(self._world, f"stay: {process.name} has lost its lease")
        for reply in [reply for reply, peer in self._exchanges.items() if peer == lease]:
            process.schedule(0.0, partial(resolve, reply, None))

    async def attempt(self, request, deadline, peer, may_claim, may_evict=False):
        """See ``owners.Attempt``.  None also stands for the 502 after a broken connection."""
        process = self._process
        if peer is None:
            return await process.offer(request, may_claim, deadline, may_evict)
        target = self._world.processes[peer.address]
        if not await self._shake_hands(target, peer):
            return UNREACHABLE
        self._world.operations["forwarded"] += 1
        reply = process.runtime.future()
        seconds = deadline - self._world.now

        async def serve():
            refusal = await target.offer(request, may_claim, self._world.now + seconds, may_evict)
            self._send(process, partial(resolve, reply, refusal), reply)

        self._exchanges[reply] = peer.lease
        self._send(target, lambda: target.spawn(serve()), reply)
        try:
            return await reply
        finally:
            del self._exchanges[reply]

    async def _shake_hands(self, target, peer):
        isolated_until = max(self.isolated_until, target.forwarding.isolated_until)
        if target.has_ended or target.is_closed or self._world.now < isolated_until:
            return False
        own = self._process.owners.identity
        parties = Parties(own.name, own.lease, peer.name, peer.lease)
        try:
            handler = await target.owners._handler_for(Hello(own.group, parties, b"", b""))
        except SessionEnded:
            return False
        return handler.secret == own.secret

    def _send(self, receiver, arrive, reply):
        process = self._process
        strikes = self._world.worker_faults.strikes
        if strikes("broken connection"):
            process.schedule(DELAY, partial(resolve, reply, None))
            if process.random.random() < 0.5:
                return
        is_late = strikes("late connection")
        receiver.schedule(process.random.uniform(*LATE_SECONDS) if is_late else DELAY, arrive)
