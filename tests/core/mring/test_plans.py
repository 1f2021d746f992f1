"""The size of a ring, its nodes, and plans."""

from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.core.mring.base import RingTestCase
from tests.selection import slow
from tests.support.properties import examples
from uring.core.mring import plans, views
from uring.core.mring.model import NODES_MAX, SIZE_MAX
from uring.core.mring.plans import NAME_BYTES_MAX, REPLICAS_MAX, WEIGHT_MAX, NewNode, RingChange
from uring.errors import BadRequest, Conflict, NotFound, PreconditionFailed, UringError


class SizeTests(RingTestCase):
    def test_created_once(self) -> None:
        """A ring that was created in the meantime is not created again."""
        before = self.ring()
        self.create(64, "continuous")
        self.assertEqual(self.events, [{"SetSize": {"size": 64, "strategy": "continuous"}}])
        self.assertFalse(self.commit(plans.create(before, 32, "minimal", 1)))
        self.assertEqual((self.ring().definition.size, self.vnodes()), (64, {}))

    def test_limits(self) -> None:
        """Sizes, numbers of replicas and strategies outside the limits are refused."""
        for values in (
            (0, "minimal", 1),
            (SIZE_MAX + 1, "minimal", 1),
            (8, "minimal", 0),
            (8, "minimal", 9),
            (64, "minimal", REPLICAS_MAX + 1),
            (8, "scattered", 1),
        ):
            self.refused(BadRequest, plans.create, *values)

    def test_missing(self) -> None:
        """Nodes cannot be added before the ring has a size."""
        self.refused(PreconditionFailed, plans.plan, RingChange())


class ContinuousTests(RingTestCase):
    """The strategy of the original."""

    def setUp(self) -> None:
        super().setUp()
        self.create(8, "continuous")

    def test_first_node(self) -> None:
        """The first node gets everything, and nothing moves."""
        self.add("n1")
        event = {
            "node": "n1",
            "strategy": "continuous",
            "next": [{"id": "n1", "vnodes": list(range(8))}],
            "relocations": {},
        }
        self.assertEqual(self.events[-1], {"NodeAdded": event})

    def test_third_node(self) -> None:
        """The ring and the event with three nodes are those of the original."""
        self.add("n1", "n2", "n3")
        ring = {"n1": [0, 1, 2], "n2": [3, 4, 5], "n3": [6, 7]}
        self.assertEqual(self.vnodes(), ring)
        event = {
            "node": "n3",
            "strategy": "continuous",
            "next": [{"id": node, "vnodes": vnodes} for node, vnodes in ring.items()],
            "relocations": {
                "n1": {"destinations": {"n2": [3]}},
                "n2": {"destinations": {"n3": [6, 7]}},
            },
        }
        self.assertEqual(self.events[-1], {"NodeAdded": event})

    def test_removed(self) -> None:
        """The vnodes of a removed node go to the others; the last one leaves an empty ring."""
        self.add("n1", "n2", "n3")
        self.remove("n2")
        self.assertEqual(self.vnodes(), {"n1": [0, 1, 2, 3], "n3": [4, 5, 6, 7]})
        relocations = {"n2": {"destinations": {"n1": [3], "n3": [4, 5]}}}
        self.assertEqual(self.events[-1]["NodeRemoved"]["relocations"], relocations)
        self.remove("n1")
        self.remove("n3")
        event = {"node": "n3", "strategy": "continuous", "next": [], "relocations": {}}
        self.assertEqual((self.vnodes(), self.events[-1]), ({}, {"NodeRemoved": event}))
        self.add("n4")
        self.assertEqual(self.vnodes(), {"n4": list(range(8))})

    def test_weights(self) -> None:
        """Ranges of equal length have no weights and zones."""
        self.add("n1")
        for change in (RingChange(weights={"n1": 2}), RingChange(add=(NewNode("n2", zone="a"),))):
            self.refused(Conflict, plans.plan, change)


class PlanTests(RingTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.create(64, replicas=3)
        self.add("n1", "n2", "n3", "n4", "n5", "n6")

    @slow
    def test_shown_and_committed(self) -> None:
        """The ring after a plan has the moves, the loads and the owners that the plan showed."""
        change = RingChange((NewNode("n7", 2, "b"),), ("n1",), {"n2": 3}, {"n3": "a"})
        before, found = self.vnodes(), plans.plan(self.ring(), change)
        shown = views.plan(found, "vnodes")
        self.assertEqual(self.vnodes(), before)
        self.assertTrue(self.commit(plans.commit(found, plans.PLAN)))
        after = self.vnodes()
        self.assertEqual({node: len(each) for node, each in after.items()}, shown["loads"]["after"])
        old = {vnode: node for node, vnodes in before.items() for vnode in vnodes}
        new = {vnode: node for node, vnodes in after.items() for vnode in vnodes}
        moved = {
            (vnode, source, target)
            for source, targets in shown["relocations"].items()
            for target, vnodes in targets["destinations"].items()
            for vnode in vnodes
        }
        self.assertEqual(moved, {(v, old[v], new[v]) for v in range(64) if old[v] != new[v]})
        self.assertEqual((len(moved), shown["moves"]), (shown["minimum"], shown["minimum"]))
        event = self.events[-1]["RingChanged"]
        self.assertEqual((event["added"], event["removed"]), (["n7"], ["n1"]))
        self.assertEqual({node["id"]: node["vnodes"] for node in event["next"]}, after)
        self.assertEqual(event["relocations"], shown["relocations"])

    def test_older_ring(self) -> None:
        """A plan for a ring that has changed has no effect."""
        outdated = plans.commit(plans.plan(self.ring(), RingChange(remove=("n2",))))
        self.add("n7")
        self.assertFalse(self.commit(outdated))
        self.assertIn("n2", self.vnodes())

    def test_digest(self) -> None:
        """The digest of a plan depends on the change and on the ring."""
        change = RingChange(remove=("n2",))
        digest = plans.plan(self.ring(), change).digest
        self.assertEqual(plans.plan(self.ring(), change).digest, digest)
        self.assertNotEqual(plans.plan(self.ring(), RingChange(remove=("n3",))).digest, digest)

    def test_contradictions(self) -> None:
        """Unknown, known and repeated nodes, and values outside the limits, are refused."""
        cases: list[tuple[type[UringError], RingChange]] = [
            (NotFound, RingChange(remove=("n9",))),
            (NotFound, RingChange(weights={"n9": 2})),
            (NotFound, RingChange(zones={"n9": "a"})),
            (Conflict, RingChange(add=(NewNode("n1"),))),
            (Conflict, RingChange(add=(NewNode("x"), NewNode("x")))),
            (Conflict, RingChange(add=(NewNode("x"),), remove=("x",))),
            (Conflict, RingChange(remove=("n1",), weights={"n1": 2})),
            (BadRequest, RingChange(weights={"n1": 0})),
            (BadRequest, RingChange(weights={"n1": WEIGHT_MAX + 1})),
            (BadRequest, RingChange(add=(NewNode("x", -1),))),
            (BadRequest, RingChange(add=(NewNode(""),))),
            (BadRequest, RingChange(add=(NewNode("x\r"),))),
            (BadRequest, RingChange(zones={"n1": "east\r"})),
            (BadRequest, RingChange(add=(NewNode("\ud800"),))),
            (BadRequest, RingChange(remove=("x" * (NAME_BYTES_MAX + 1),))),
        ]
        for error, change in cases:
            self.refused(error, plans.plan, change)
        nodes = tuple(NewNode(f"x{number}") for number in range(NODES_MAX))
        self.refused(Conflict, plans.plan, RingChange(add=nodes))

    def test_fewest_moves(self) -> None:
        """A ring of 64 vnodes grows from one node to ten with 121 moves."""
        super().setUp()
        self.create(64)
        moves = 0
        for number in range(10):
            found = plans.plan(self.ring(), RingChange(add=(NewNode(f"n{number}"),)))
            moves += sum(end - first for first, end, _, _ in found.moves)
            self.commit(plans.commit(found))
        self.assertEqual(moves, 121)

    @slow
    def test_largest_ring(self) -> None:
        """A change of the largest ring fits into one transaction, and moves the fewest vnodes."""
        super().setUp()
        self.create(SIZE_MAX)
        self.change(RingChange(add=tuple(NewNode(f"n{number}") for number in range(1000))))
        found = plans.plan(self.ring(), RingChange(add=(NewNode("one more"),)))
        self.assertEqual(sum(end - first for first, end, _, _ in found.moves), SIZE_MAX // 1001)
        self.assertTrue(self.commit(plans.commit(found)))
        self.assertIsNone(self.events[-1]["NodeAdded"]["next"])


class HistoryTests(RingTestCase):
    @settings(deadline=None, max_examples=examples(50))
    @given(
        st.integers(1, 70),
        st.sampled_from(plans.STRATEGIES),
        st.lists(st.sampled_from("abcdefgh"), max_size=30),
    )
    def test_any_history(self, size: int, strategy: str, names: list[str]) -> None:
        """Each vnode always has one node, and the events alone lead to the same ring."""
        self.setUp()
        self.create(size, strategy)
        owners: dict[int, str] = {}
        for name in names:
            if name in self.ring().nodes:
                self.remove(name)
            else:
                self.add(name)
            ((_, event),) = self.events[-1].items()
            self.follow(owners, event, size)
            ring = self.vnodes()
            self.assertEqual(
                owners, {vnode: node for node, vnodes in ring.items() for vnode in vnodes}
            )
            loads = [len(vnodes) for vnodes in ring.values()]
            self.assertEqual(sum(loads), size if ring else 0)
            self.assertLessEqual(max(loads, default=0) - min(loads, default=0), 1)

    def follow(self, owners: dict[int, str], event: Any, size: int) -> None:
        """Change ``owners`` as a client does that reads only events."""
        if not event["next"]:
            owners.clear()
        elif not owners:
            owners.update((vnode, event["node"]) for vnode in range(size))
        for source, targets in event["relocations"].items():
            for target, vnodes in targets["destinations"].items():
                for vnode in vnodes:
                    self.assertEqual(owners[vnode], source)
                    owners[vnode] = target
