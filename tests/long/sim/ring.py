"""Clients of the ring: workers join, hand vnodes off and vanish, and operators change the nodes."""

from bisect import bisect_right
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import define, field

from tests.long.sim.actors import Repeater, spawn
from uring.core.keyspace.changes import Change
from uring.core.keyspace.records import KeyValue
from uring.core.mring import plans, views
from uring.core.mring.handoffs import ABANDON
from uring.core.mring.model import Node, Ring, different, load, ring_range
from uring.core.mring.plans import NewNode, RingChange
from uring.core.mring.rings import DEFAULT, Rings
from uring.errors import UringError

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

SIZE = 64
NAMES = ("n1", "n2", "n3", "n4")
TTL_MS = 1500
"""Short enough that leases end while nobody renews them."""
PREFIX = ring_range(DEFAULT).key


class RingHistory:
    """The ring at every revision.

    Each vnode must have an owner.  A worker keeps its vnodes until it hands them off, or until they
    are taken from it after its lease has ended.
    """

    def __init__(self, world: World) -> None:
        self.world = world
        self._items: dict[bytes, KeyValue] = {}
        self._rings = [Ring(DEFAULT, 1)]

    def apply(self, revision: int, changes: Sequence[Change]) -> None:
        """Check the changes of the next revision."""
        own = [change for change in changes if change.name.startswith(PREFIX)]
        if not own:
            return
        for change in own:
            if change.kv is None:
                del self._items[change.name]
            else:
                self._items[change.name] = change.kv
        items = [self._items[name] for name in sorted(self._items)]
        before, after = self._rings[-1], load(DEFAULT, revision, items)
        self._rings.append(after)
        old, new = ({node.name for node in each.definition.nodes} for each in (before, after))
        for name in sorted(old ^ new):
            self.world.effects.happened(f"{'add' if name in new else 'remove'} ring node {name}")
        if after.nodes:
            for vnode, slot in enumerate(after.owners):
                if slot not in after.names:
                    self.world.properties.violated(f"vnode {vnode} has no owner at {revision}")
        moved = {change.name for change in own if change.kv is not None}
        for vnode in different(before.owners, after.owners):
            self._check_move(vnode, before, after, moved, own[0].label)

    def _check_move(
        self, vnode: int, before: Ring, after: Ring, moved: set[bytes], label: str
    ) -> None:
        source = _workers(before).get(before.owners[vnode])
        self.world.faults.counts["vnodes moved"] += 1
        if source is None:
            return  # only workers have data
        is_handed_off = after.key("moved", str(vnode)) in moved and source.name in before.workers
        is_abandoned = label == ABANDON + source.name and source.name not in before.workers
        if not is_handed_off and not is_abandoned:
            self.world.properties.violated(
                f"vnode {vnode} moves away from {source.name} at {after.read_at}, and was not"
                " handed off"
            )

    def vnodes_at(self, revision: int) -> dict[str, list[int]]:
        """Return the vnodes of each node at ``revision``."""
        place = bisect_right(self._rings, revision, key=lambda ring: ring.read_at)
        return {node["id"]: node["vnodes"] for node in views.vnodes(self._rings[place - 1])}


def _workers(ring: Ring) -> dict[int, Node]:
    nodes = (*ring.definition.nodes, *ring.definition.leaving)
    return {node.slot: node for node in nodes if node.is_worker}


@define(eq=False)
class Balancer(Repeater):
    """Changes the ring and hands vnodes off, through any node of the cluster."""

    RATE = 12.0
    world: World
    random: Any = field(init=False)
    _strategy: str = field(init=False)
    _leases: dict[str, int] = field(factory=dict, init=False)
    _handoffs: list[dict[str, Any]] = field(factory=list, init=False)
    """Some handoffs that were possible once; requests to finish them may come late."""

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random("ring")
        self._strategy = self.random.choice(("minimal", "minimal", "continuous"))

    def _act(self) -> None:
        if self._over:
            return
        self._later()
        for _ in range(self.random.choice((1, 1, 2, 4))):  # several at once may conflict
            life = self.world.hosts[self.random.choice(self.world.nodes())].life
            if life is not None and life.node is not None:
                life.later(0.001, "", partial(self._run, life))

    def _run(self, life: Life) -> None:
        actions = {
            self._create: 1,
            self._add: 2,
            self._remove: 2,
            self._join: 4,
            self._plan: 2,
            self._abandon: 1,
            self._take_over: 1,
            self._look: 3,
            self._finish: 8,
        }
        (action,) = self.random.choices(list(actions), list(actions.values()))
        spawn(self.world, action(Rings(life.node.engine)), UringError)

    def _name(self) -> str:
        name: str = self.random.choice(NAMES)
        return name

    async def _create(self, rings: Rings) -> None:
        await rings.create(SIZE, self._strategy, 2)

    async def _add(self, rings: Rings) -> None:
        await rings.add(NewNode(self._name()))

    async def _remove(self, rings: Rings) -> None:
        await rings.remove(self._name())

    async def _plan(self, rings: Rings) -> None:
        change, ring = RingChange(add=(NewNode(self._name()),)), await rings.read()
        await rings.commit(ring.revision, plans.plan(ring, change).digest, change)
        self.world.faults.counts["plans committed"] += 1

    async def _join(self, rings: Rings) -> None:
        name = self._name()
        node, is_first = NewNode(name, is_worker=True), name not in self._leases
        lease = await rings.join(node, "i", f"{name}:1", TTL_MS, add=is_first)
        self._leases[name] = lease.id

    async def _abandon(self, rings: Rings) -> None:
        await rings.abandon(self._name())

    async def _take_over(self, rings: Rings) -> None:
        ended = (await rings.read()).ended
        await rings.take_over(ended)
        self.world.faults.counts["vnodes taken over"] += bool(ended)

    async def _look(self, rings: Rings) -> None:
        ring = await rings.read()
        self._handoffs += views.handoffs(ring, "", 0, SIZE)["handoffs"]
        self.random.shuffle(self._handoffs)
        del self._handoffs[SIZE:]

    async def _finish(self, rings: Rings) -> None:
        if self._handoffs:
            found = self._handoffs.pop()
            lease = self._leases.get(found["owner"], 0)
            ring = await rings.finish(found["vnode"], lease, found["joined"])
            self.world.faults.counts["vnodes handed off"] += 1
            owner = ring.names.get(ring.owners[found["vnode"]])
            if owner == found["owner"] != found["target"]:
                self.world.faults.counts["vnodes handed back"] += 1
