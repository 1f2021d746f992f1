"""The parts of a worker that its tasks share."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import TYPE_CHECKING

from uring.client.named_rings.calls import RingCalls
from uring.client.named_rings.directory import Directory
from uring.client.named_rings.errors import SessionEnded
from uring.client.named_rings.follower import RingFollower
from uring.client.named_rings.gates import Gates
from uring.client.named_rings.options import JoinOptions
from uring.client.named_rings.session import Session
from uring.client.named_rings.storage import Storage, VnodeStorage
from uring.client.partitions.worker_problems import ProblemGroup
from uring.client.problems import Problem
from uring.core.recipes.problems import ring_worker_subject
from uring.core.recipes.rings import Parties
from uring.utils.runtime.base import Condition

if TYPE_CHECKING:
    from uring.client.context import Context


class Resources:
    """Also enforces the rule that a vnode has one task at a time: a task must claim it first."""

    def __init__(
        self, context: Context, ring: str, options: JoinOptions, storage: VnodeStorage
    ) -> None:
        runtime = context.runtime
        configuration = context.configuration
        in_loop = runtime.threadsafe() if runtime.has_blocking_work else runtime.call_soon
        self.context = context
        self.runtime = runtime
        self.ring = ring
        self.options = options
        self.name = options.name
        self.subject = ring_worker_subject(ring, options.name)
        self.calls = RingCalls(context, ring, options.ttl)
        self.follower = RingFollower.of(context, ring)
        self.network = runtime.network(configuration.ca, configuration.certificate)
        self.directory = Directory(runtime, options.directory, ring, options.name)
        self.gates = Gates(in_loop, lambda vnode: self.touch([vnode]))
        self.storage = Storage(runtime, storage, self._storage_returned)
        self.session: Session | None = None
        self.changed = Condition(runtime)
        """Notified when the ring's state, a gate, a claim or the session has changed."""
        self.changes = 0
        self.on_new_state: list[Callable[[], None]] = []
        """Called when the ring's state has changed, and when the session has ended."""
        self.touched: set[int] = set()
        """The vnodes that the custodian has to look at again."""
        self.claimed: set[int] = set()
        self.arriving: set[int] = set()
        """The claimed vnodes that are being received."""
        self.received: dict[int, Parties] = {}
        """The transfer that has brought each copy whose mark is "received"."""
        self.tasks = 0

    def problems(self, text: str) -> ProblemGroup:
        """Return a group for faults that neither a restart nor less traffic would fix."""
        return ProblemGroup(Problem(self.context, self.subject, fails_health=False), text)

    def notify(self) -> None:
        self.changes += 1
        self.changed.notify()

    def touch(self, vnodes: Iterable[int]) -> None:
        self.touched.update(vnodes)
        self.notify()

    def _storage_returned(self, vnode: int) -> None:
        if vnode not in self.claimed:
            self.touch([vnode])

    def is_free(self, vnode: int) -> bool:
        return vnode not in self.claimed and vnode not in self.storage.busy

    def claim(self, vnodes: Collection[int]) -> None:
        self.claimed.update(vnodes)
        self.tasks += 1

    def release(self, vnodes: Collection[int]) -> None:
        self.claimed.difference_update(vnodes)
        self.arriving.difference_update(vnodes)
        self.tasks -= 1
        self.touch(vnodes)

    def start(self, vnodes: Collection[int], work: Callable[[], Awaitable[None]]) -> None:
        """Claim ``vnodes``, and run ``work`` in the background."""

        async def run() -> None:
            try:
                # Twisted would start the work inside its caller, and could finish it there.
                await self.runtime.sleep(0)
                await work()
            except SessionEnded:
                pass
            finally:
                self.release(vnodes)

        self.claim(vnodes)
        self.runtime.spawn(run())
