"""A client of etcd's API that contends for the lock of :mod:`tests.long.sim.locks`.

It cancels a call that takes long, and repeats it with the same lease at another node.
"""

from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater
from twisted.python.failure import Failure

from tests.long.sim.actors import Actor, violated
from tests.long.sim.locks import NAME, check_holders, new_process
from tests.long.sim.process import CrashingEngine
from tests.long.sim.remote import DELAY
from uring.core.engine.requests import write
from uring.core.etcd_protocol.messages import LockRequest
from uring.core.keyspace.commands import Grant, Revoke
from uring.core.keyspace.leases import ID_END
from uring.errors import UringError
from uring.server.api.etcd import locks

if TYPE_CHECKING:
    from tests.long.sim.world import World

TTL = 4.0
"""The lease is not renewed."""
PATIENCE = 0.4
PAUSED_SHARE = 0.3
"""The share of calls for the lock whose node is paused as soon as it has read them."""


@define(eq=False)
class EtcdContender(Actor):
    """Takes the lock again and again, often under a lease that etcd would call negative."""

    world: World
    id: int
    random: Any = field(init=False)
    process: Any = field(init=False)
    limit: int = field(default=1, init=False)
    _key: str = field(default="", init=False)
    _held_until: float = field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random(f"contender {self.id}")
        self.process = new_process(self.world, self.random)

    @property
    def held_key(self) -> str:
        """Its key while it believes that it holds the lock; otherwise empty."""
        return self._key if self.world.now < self._held_until else ""

    async def _work(self) -> None:
        while not self._over:
            await deferLater(self.process.clock, self.random.uniform(0.0, 0.5))
            lease = self.random.randrange(1 << 60, 1 << 61)
            # Nodes of earlier cluster versions know no negative IDs.
            if self.random.random() < 0.7 and not self.world.upgrade.is_mixed:
                lease = -lease
            valid_until = self.world.now + 0.9 * TTL
            if await self._call(write, Grant(int(1000 * TTL), lease % ID_END)):
                await self._take_turn(lease, valid_until)
                await self._call(write, Revoke(lease % ID_END))

    async def _take_turn(self, lease: int, valid_until: float) -> None:
        # Without a queue, the second call succeeds while the first one is still under way.
        name, patience = (
            (f"{NAME}/free", PATIENCE) if self.random.random() < 0.4 else (NAME, 0.8 * TTL)
        )
        while not await self._call(
            locks.lock, LockRequest(name=name.encode(), lease=lease), patience
        ):
            if self._over or self.world.now > valid_until:
                return
        self._key, self._held_until = f"{name}/{lease:x}", valid_until
        self.world.faults.counts["locks held by etcd's API"] += 1
        check_holders(self.world, self)
        if name != NAME:
            await self._try_as_rival(name)
        await deferLater(self.process.clock, self.random.choice((0.1, 1.0, 2.0)))
        self._held_until = 0.0

    async def _try_as_rival(self, name: str) -> None:
        """Check that the real client does not get the lock, too."""
        lock = self.process.client.lock(name, 1.2, wait=0, value="rival")
        with suppress(UringError):
            await lock.acquire()
            if self.held_key:
                violated(self.world, f"{self.held_key} and {lock.key} both hold the lock")
            await lock.release()

    async def _call(self, method: Any, request: Any, patience: float = PATIENCE) -> bool:
        """Ask any node, and tell whether it has answered with a success in time."""
        answer: Deferred[bool] = Deferred()
        life = self.process.reach(self.random.choice(self.process.endpoints(self.world.nodes())))

        def tell(is_success: bool) -> None:
            if not answer.called:
                answer.callback(is_success)

        def ended(result: Any) -> None:
            self.process.schedule(DELAY, partial(tell, not isinstance(result, Failure)))

        def run() -> None:
            running = Deferred.fromCoroutine(method(CrashingEngine(life), request))
            running.addBoth(ended)
            life.later(patience, "", running.cancel)
            if method is locks.lock and self.world.late_copies.is_next_late(PAUSED_SHARE):
                self.world.late_copies.pause(life)

        if life is not None:
            life.later(DELAY, "", run)
        self.process.schedule(patience, partial(tell, False))
        return await answer
