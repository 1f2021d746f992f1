"""One period of a worker's membership, under one lease."""

from __future__ import annotations

from attrs import define

from uring.client.lease_renewal import HeldLease
from uring.client.named_rings.errors import SessionEnded
from uring.client.named_rings.follower import RingFollower
from uring.core.recipes.rings import RingState


@define(eq=False)
class Session:
    lease: HeldLease
    secret: bytes
    slot: int
    state: RingState
    """The newest state that has this session's lease."""
    _follower: RingFollower
    is_active: bool = True

    def check(self) -> None:
        if not self.is_active:
            raise SessionEnded

    async def read(self) -> RingState:
        """Return a state that was read after this call began, or raise SessionEnded."""
        self.check()
        await self._follower.read()
        self.check()
        return self.state
