"""Handoffs between workers: each vnode always has one owner."""

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.core.mring.base import RingTestCase
from tests.support.properties import examples
from uring.core.keyspace.commands import Revoke, Txn
from uring.core.mring import handoffs, plans, views
from uring.core.mring.model import Ring
from uring.core.mring.plans import NewNode, RingChange
from uring.errors import Conflict, NotFound


class HandoffTests(RingTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.create(8)
        self.a = self.join("a")

    def pending(self) -> dict[int, tuple[str, str]]:
        ring = self.ring()
        names = ring.names
        return {v: (names[ring.owners[v]], names[ring.targets[v]]) for v in ring.pending()}

    def finish(self, vnode: int, lease: int) -> Txn | None:
        """Return the transaction for the present process of the assigned node."""
        ring = self.ring()
        joined = ring.worker_revisions.get(ring.names.get(ring.targets[vnode], ""), 0)
        return handoffs.finish(ring, vnode, lease, joined)

    def hand_off(self, vnode: int, lease: int) -> None:
        txn = self.finish(vnode, lease)
        assert txn is not None
        self.assertTrue(self.commit(txn))

    def abandon(self, name: str) -> int:
        txn, count = handoffs.abandon(self.ring(), name)
        assert txn is not None
        self.assertTrue(self.commit(txn))
        return count

    def test_owner_stays(self) -> None:
        """A worker owns its vnodes until it has handed them off."""
        self.join("b")
        pending = self.pending()
        self.assertEqual(list(pending.values()), [("a", "b")] * 4)
        first = next(iter(pending))
        self.hand_off(first, self.a)
        event = {"vnode": first, "state": "owned", "source": "a", "target": "b"}
        self.assertEqual(self.events[-1], {"Handoff": event})
        self.assertEqual(self.pending(), {v: each for v, each in pending.items() if v != first})
        self.assertIsNone(self.finish(first, self.a))
        shown = views.handoffs(self.ring(), "a", 0, 2)
        self.assertEqual((shown["waiting"], len(shown["handoffs"])), (3, 2))
        self.assertEqual([node["vnodes"] for node in shown["nodes"]], [7, 1])

    def test_removed_worker_is_added_again(self) -> None:
        """A worker that still owns vnodes hands them off, also if only its name is added."""
        self.join("b")
        self.remove("a")
        self.add("a")
        self.assertEqual(set(self.pending().values()), {("a", "b")})

    def test_removed_worker_joins_again(self) -> None:
        """A removed worker whose lease has ended stays removed, and hands its vnodes off."""
        b = self.join("b")
        for vnode in self.pending():
            self.hand_off(vnode, self.a)
        self.remove("b")
        self.apply(Revoke(b))
        b = self.join("b", add=False)
        self.assertEqual(list(self.ring().nodes), ["a"])
        for vnode in self.pending():
            self.hand_off(vnode, b)
        self.assertEqual(self.vnodes(), {"a": list(range(8))})

    def test_running_worker_is_added(self) -> None:
        """A node whose process still runs is a worker, although a user adds only its name."""
        addition = plans.commit(plans.plan(self.ring(), RingChange(add=(NewNode("b"),))))
        self.join("b", add=False)
        self.assertFalse(self.commit(addition))
        self.add("b")
        self.assertTrue(self.ring().nodes["b"].is_worker)

    def test_removed_while_it_gets_a_vnode(self) -> None:
        """A worker that gets a vnode while its removal is planned still owns it afterwards."""
        self.join("b")
        removal = plans.commit(plans.plan(self.ring(), RingChange(remove=("b",))))
        vnode = next(iter(self.pending()))
        self.hand_off(vnode, self.a)
        self.assertTrue(self.commit(removal))
        self.assertEqual(self.pending(), {vnode: ("b", "a")})

    def test_ring_without_nodes(self) -> None:
        """The last worker keeps its vnodes after its removal, and hands them off to the next."""
        self.remove("a")
        ring = self.ring()
        self.assertEqual({ring.names[slot] for slot in ring.owners}, {"a"})
        self.assertIsNone(self.finish(0, self.a))
        self.join("b")
        self.assertEqual(set(self.pending().values()), {("a", "b")})

    def test_node_that_has_not_joined(self) -> None:
        """A worker keeps the vnodes of a new node until the node has joined and has their data."""
        self.add("b")
        pending = self.pending()
        self.assertEqual(list(pending.values()), [("a", "b")] * 4)
        self.refused(Conflict, handoffs.finish, next(iter(pending)), self.a, 0)
        self.join("b")
        self.assertEqual(self.pending(), pending)

    def test_nodes_without_workers(self) -> None:
        """A node that is only a name has no data: its vnodes get their new owner at once."""
        super().setUp()
        self.create(8)
        self.add("b", "c")
        self.join("d")
        self.assertEqual(self.pending(), {})

    def test_assigned_anew(self) -> None:
        """A handoff has no effect if the vnode was assigned to another node in the meantime."""
        self.join("b")
        vnode = next(iter(self.pending()))
        outdated = self.finish(vnode, self.a)
        assert outdated is not None
        self.remove("b")
        self.assertFalse(self.commit(outdated))
        self.assertEqual(self.ring().names[self.ring().owners[vnode]], "a")

    def test_ended_processes(self) -> None:
        """A handoff has no effect if the process of either node has ended."""
        b = self.join("b")
        vnode = next(iter(self.pending()))
        ring = self.ring()
        outdated = self.finish(vnode, self.a)
        assert outdated is not None
        self.apply(Revoke(b))
        self.assertFalse(self.commit(outdated))
        self.join("b")
        joined = ring.worker_revisions["b"]
        self.refused(Conflict, handoffs.finish, vnode, self.a, joined)
        self.apply(Revoke(self.a))
        self.refused(Conflict, handoffs.finish, vnode, self.a, joined)
        self.refused(NotFound, handoffs.finish, 8, self.a, joined)

    def test_only_the_owner(self) -> None:
        """Only the owner can hand a vnode off."""
        b = self.join("b")
        self.refused(Conflict, handoffs.finish, next(iter(self.pending())), b, 0)

    def test_removed_worker(self) -> None:
        """A removed worker owns its vnodes until they are handed off; then it is forgotten."""
        self.join("b")
        for vnode in self.pending():
            self.hand_off(vnode, self.a)
        self.remove("a")
        self.assertEqual(set(self.pending().values()), {("a", "b")})
        for vnode in self.pending():
            self.hand_off(vnode, self.a)
        self.assertEqual([node.name for node in self.ring().definition.leaving], ["a"])
        self.add("c")
        self.assertEqual(self.ring().definition.leaving, ())

    def test_abandoned(self) -> None:
        """The vnodes of a worker that is gone are given to the assigned nodes."""
        self.join("b")
        self.refused(Conflict, handoffs.abandon, "a")
        self.refused(NotFound, handoffs.abandon, "x")
        self.apply(Revoke(self.a))
        self.assertEqual(self.abandon("a"), 8)
        self.assertEqual((self.vnodes(), self.pending()), ({"b": list(range(8))}, {}))
        self.assertEqual(self.events[-2]["NodeRemoved"]["node"], "a")
        self.assertEqual(
            self.events[-1], {"NodeAbandoned": {"node": "a", "vnodes": list(range(8))}}
        )

    def test_abandoned_worker_without_vnodes_is_no_longer_a_target(self) -> None:
        self.apply(Revoke(self.join("b")))
        self.assertEqual(self.abandon("b"), 0)
        self.assertEqual((self.vnodes(), self.pending()), ({"a": list(range(8))}, {}))

    def test_abandoning_a_node_without_a_process_changes_nothing(self) -> None:
        self.add("b")
        self.assertEqual(handoffs.abandon(self.ring(), "b"), (None, 0))

    def test_worker_that_returns_meanwhile_is_not_abandoned(self) -> None:
        self.apply(Revoke(self.a))
        outdated, _ = handoffs.abandon(self.ring(), "a")
        assert outdated is not None
        self.join("a")
        self.assertFalse(self.commit(outdated))

    def test_removed_while_it_gets_abandoned_vnodes(self) -> None:
        """A removal that was planned before a node got the vnodes of another one has no effect."""
        self.add("b")
        removal = plans.commit(plans.plan(self.ring(), RingChange(remove=("b",))))
        self.apply(Revoke(self.a))
        self.abandon("a")
        self.assertFalse(self.commit(removal))

    def test_owners_are_stored_again(self) -> None:
        """Storing all owners changes none, and has no effect if one was changed meanwhile."""
        self.join("b")
        first, second, *_ = self.pending()
        self.hand_off(first, self.a)
        outdated = self.ring()
        self.hand_off(second, self.a)
        self.assertFalse(self.commit(plans.store_owners(outdated, outdated.owners)))
        ring = self.ring()
        self.assertTrue(self.commit(plans.store_owners(ring, ring.owners)))
        self.assertEqual((self.ring().owners, self.ring().moved), (ring.owners, {}))

    def test_last_worker(self) -> None:
        """A ring without workers keeps no owners beside the assignment."""
        self.remove("a")
        self.apply(Revoke(self.a))
        self.abandon("a")
        self.add("b")
        self.assertEqual([self.ring().folded, self.ring().moved], [self.ring().folded[:0], {}])


Step = tuple[str, str, int]


class RaceTests(RingTestCase):
    """Several processes read the ring, and commit later."""

    STEPS = st.tuples(
        st.sampled_from(("read", "join", "leave", "add", "remove", "finish", "abandon", "store")),
        st.sampled_from("abc"),
        st.integers(0, 7),
    )

    @settings(deadline=None, max_examples=examples(80))
    @given(st.lists(STEPS, max_size=40))
    def test_one_owner(self, steps: list[Step]) -> None:
        """Each vnode has exactly one owner, and only its owner, a plan or an end changes it."""
        self.setUp()
        self.create(8)
        leases: dict[str, int] = {}
        old = self.ring()
        for kind, name, vnode in steps:
            before = self.ring()
            if kind == "read":
                old = before
                continue
            txn = self.transaction(kind, name, vnode, old, leases)
            if txn is None or not self.commit(txn):
                continue
            after = self.ring()
            self.check(kind, vnode, before, after)

    def transaction(
        self, kind: str, name: str, vnode: int, old: Ring, leases: dict[str, int]
    ) -> Txn | None:
        """Return what a process commits that has read the ring ``old``."""
        try:
            if kind == "join" and name not in self.ring().workers:
                leases[name] = self.join(name)
            elif kind == "leave" and name in leases:
                self.apply(Revoke(leases.pop(name)))
            elif kind == "add":
                return plans.commit(plans.plan(old, RingChange(add=(NewNode(name),))))
            elif kind == "remove":
                return plans.commit(plans.plan(old, RingChange(remove=(name,))))
            elif kind == "finish" and name in leases:
                joined = old.worker_revisions.get(old.names.get(old.targets[vnode], ""), 0)
                return handoffs.finish(old, vnode, leases[name], joined)
            elif kind == "abandon":
                return handoffs.abandon(old, name)[0]
            elif kind == "store" and old.folded:
                return plans.store_owners(old, old.owners)
        except Conflict, NotFound:
            pass
        return None

    def check(self, kind: str, vnode: int, before: Ring, after: Ring) -> None:
        changed = [v for v in range(8) if before.owners[v] != after.owners[v]]
        if kind == "finish":
            self.assertEqual(changed, [vnode])
        if kind == "store":
            self.assertEqual(changed, [])
        if after.definition.nodes:
            self.assertLessEqual(set(after.owners), after.names.keys())
