"""The keys of a ring's worker.  Each one is an open block of its vnode."""

from __future__ import annotations

from operator import attrgetter

from uring.client.named_rings.errors import NotOwner
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.serving.blocks import Admission
from uring.client.named_rings.serving.gates import Gates, Ownership
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey, Stage
from uring.client.routers.refusal import STOPPING, Refusal
from uring.client.routers.stopping import Stopping
from uring.core.recipes.partitions import partition_number
from uring.errors import Unavailable

NOT_SERVED = Refusal("unavailable", "the key's vnode is moving, or its worker is not running")
NO_LEASE = Refusal("unavailable", "the key's worker has lost its lease")


def keys_of(gates: Gates, vnode: int) -> list[LiveKey]:
    keys = (block for block in gates.blocks(vnode) if isinstance(block, LiveKey))
    return sorted(keys, key=attrgetter("key"))


class _Hold:
    """An ownership, as :meth:`LiveKey.serve` needs it."""

    def __init__(self, ownership: Ownership) -> None:
        self._ownership = ownership

    @property
    def seconds_left(self) -> float:
        return 0.0 if self._ownership.is_revoked else self._ownership.lease.seconds_left


class VnodeKeys:
    def __init__(
        self, resources: Resources, admission: Admission, table: KeyTable, stopping: Stopping
    ) -> None:
        self._resources = resources
        self._admission = admission
        self._gates = resources.gates
        self._seconds = resources.runtime.seconds
        self._table = table
        self._stopping = stopping
        self._served: dict[LiveKey, None] = {}

    def lose(self, vnode: int) -> None:
        for live in keys_of(self._gates, vnode):
            live.lose()

    async def operate(self, live: LiveKey, deadline: float) -> Refusal | None:
        """Serve a key inside a block of its vnode; see :data:`Operation`."""
        vnode = partition_number(live.key, self._admission.size)
        live.vnode = vnode
        ownership = None
        while ownership is None:
            if refusal := await self._wait_for_gate(vnode, deadline):
                return refusal
            if self._stopping.is_closed:
                return STOPPING
            if len(self._served) < self._table.shared.options.max_keys:
                ownership = self._gates.enter(vnode, live, is_urgent=False)
            elif not await self._make_room(deadline):
                return Refusal("full", "the key's worker is full")
        self._served[live] = None
        try:
            await live.serve(_Hold(ownership), ownership.token)
            if "move" in live.closed_for and live.has_failed_to_end:
                # The lifespan may not have saved its state, or closed its files.
                self._gates.reopen(vnode)
                self._resources.changes.notify()
            await live.linger()  # no token fences files
        finally:
            del self._served[live]
            self._gates.exit(vnode, live)
        return None

    async def _wait_for_gate(self, vnode: int, deadline: float) -> Refusal | None:
        try:
            await self._admission.wait(vnode, lambda: False, deadline)
        except NotOwner as error:
            state = self._resources.follower.state
            process = None if state is None else state.processes.get(error.owner.name)
            return Refusal("moved", NOT_SERVED.text, 0 if process is None else process.lease)
        except Unavailable:
            return NOT_SERVED if self._admission.has_lease else NO_LEASE
        return None

    async def _make_room(self, deadline: float) -> bool:
        """End the longest idle key.  Return False if all keys stay in use."""
        left = deadline - self._seconds()
        idle = [live for live in self._served if live.is_idle]
        if left > 0 and idle:
            oldest = min(idle, key=attrgetter("idle_since"))
            oldest.close("room")
            return await oldest.changed.until(lambda: oldest.stage is Stage.DONE, left)
        if left > 0 and any(live.is_leaving for live in self._served):
            await self._resources.runtime.sleep(min(left, POLL_SECONDS))
            return True
        self._table.shared.report_full()
        return False
