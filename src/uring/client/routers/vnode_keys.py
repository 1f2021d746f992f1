"""Runs a ``RingRouter``'s keys, and keeps each key's vnode in this worker until the key ends."""

from operator import attrgetter

from uring.client.named_rings.errors import NotOwner
from uring.client.named_rings.gates import Gates, Ownership
from uring.client.named_rings.resources import Resources
from uring.client.named_rings.serving import Admission
from uring.client.routers.capacity import Capacity
from uring.client.routers.endings import POLL_SECONDS
from uring.client.routers.key_table import KeyTable
from uring.client.routers.live_key import LiveKey
from uring.client.routers.refusal import STOPPING, Refusal
from uring.client.routers.secret_keys import reveal
from uring.client.routers.stopping import Stopping
from uring.core.recipes.partitions import partition_number
from uring.errors import Unavailable

NOT_SERVED = Refusal("unavailable", "the key's vnode is moving, or its worker is not running")
NO_LEASE = Refusal("unavailable", "the key's worker has lost its lease")


def keys_of(gates: Gates, vnode: int) -> list[LiveKey]:
    keys = (block for block in gates.blocks(vnode) if isinstance(block, LiveKey))
    return sorted(keys, key=attrgetter("key"))


class _Hold:
    """Makes the ownership of a vnode look like a lease, which expires if the vnode is lost."""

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
        self._capacity = Capacity(table.shared, min_idle=0)

    def lose(self, vnode: int) -> None:
        for live in keys_of(self._gates, vnode):
            live.lose()

    async def operate(self, live: LiveKey, deadline: float) -> Refusal | None:
        """Wait until this worker serves the key's vnode, and run the key until it ends.

        Return a refusal instead if the key cannot start here by ``deadline``.
        """
        try:
            return await self._serve(live, deadline)
        finally:
            self._capacity.remove(live)

    async def _serve(self, live: LiveKey, deadline: float) -> Refusal | None:
        vnode = partition_number(reveal(live.key), self._admission.size)
        live.vnode = vnode
        ownership = None
        while ownership is None:
            if refusal := await self._wait_for_gate(vnode, deadline):
                return refusal
            if self._stopping.is_closed:
                return STOPPING
            if self._capacity.take(live):
                ownership = self._gates.enter(vnode, live, is_urgent=False)
            elif not await self._make_room(live, deadline):
                return Refusal("full", "the key's worker is full")
        try:
            await live.serve(_Hold(ownership), ownership.token)
            if "move" in live.closed_for and live.has_failed_to_end:
                # The lifespan may not have saved its state, or closed its files.
                self._gates.reopen(vnode)
                self._resources.changes.notify()
            await live.linger()  # a use that still runs could write to the files as they move
        finally:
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

    async def _make_room(self, live: LiveKey, deadline: float) -> bool:
        """Evict a key for ``live``, or wait for one to end.  Return False if all stay in use."""
        if await self._capacity.make_room(live, deadline):
            return True
        left = deadline - self._seconds()
        if left > 0 and self._capacity.has_leaving_keys:
            await self._resources.runtime.sleep(min(left, POLL_SECONDS))
            return True
        self._table.shared.report_full()
        return False
