"""Committed entries, and the snapshots that replace them."""

from twisted.trial.unittest import SynchronousTestCase

from tests.support.node_harness import make_harness
from uring.core.keyspace import leases
from uring.core.keyspace.commands import Expire, Grant
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.raft_node.members import join_history
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.messages import Append, Heartbeat, InstallSnapshot
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    ConfState,
    EntryKind,
    Snapshot,
    SnapshotMeta,
)


class SnapshotTests(SynchronousTestCase):
    """A snapshot that arrives while older entries wait to be applied."""

    def test_members_of_the_snapshot(self) -> None:
        """Older changes of the members are not applied on top of those of the snapshot."""
        harness = make_harness(self.mktemp(), bootstrap=False, node_id=4)
        self.addCleanup(harness.close)
        node, members = harness.node, ConfState(voters=(1, 3), learners=(4,))
        node.admission.clusters[1] = b"c" * 16
        entries = []
        for index, kind in enumerate((ConfChangeKind.ADD_NODE, ConfChangeKind.ADD_LEARNER), 1):
            record = encode_member(index, MemberRecord(f"127.0.0.1:808{index}", b"i" * 16))
            change = ConfChange(changes=(ConfChangeSingle(kind, index),), context=record)
            entries.append(seal(1, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(change)))
        append = Append(to=4, from_=1, term=1, prev_index=0, prev_term=0, entries=tuple(entries))
        node.peers.receive(1, [append])
        harness.settle()
        node.raft.step(Heartbeat(to=4, from_=1, term=1, commit=2))
        snapshot = Snapshot(SnapshotMeta(10, 1, members))
        node.raft.step(InstallSnapshot(to=4, from_=1, term=1, snapshot=snapshot))
        node.loop._take_ready()
        self.assertFalse(node.loop._apply())
        self.assertEqual(node.raft.conf_state, members)


class ClusterVersionTests(SynchronousTestCase):
    """A raised cluster version applies to the next entry, also within one slice."""

    def apply_together(self, *contents):
        """Let a new node apply these configuration changes and commands in one transaction."""
        harness = make_harness(self.mktemp(), bootstrap=False, node_id=4)
        self.addCleanup(harness.close)
        harness.node.admission.clusters[1] = b"c" * 16
        entries = []
        for index, each in enumerate(contents, 1):
            if isinstance(each, ConfChange):
                entries.append(seal(1, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(each)))
            else:
                data = encode(Proposal(1, 1, index, index, [each]))
                entries.append(seal(1, index, EntryKind.NORMAL, data))
        head = {"to": 4, "from_": 1, "term": 1, "prev_index": 0, "prev_term": 0}
        harness.node.peers.receive(1, [Append(**head, entries=tuple(entries))])
        harness.settle()
        harness.node.peers.receive(1, [Heartbeat(to=4, from_=1, term=1, commit=len(entries))])
        harness.settle()
        self.assertEqual(harness.directory.state.applied_index, len(entries))
        return harness.directory.state

    def add(self, node_id, version=0):
        record = encode_member(node_id, MemberRecord(f"host:{node_id}", b"i" * 16), version)
        return ConfChange((ConfChangeSingle(ConfChangeKind.ADD_NODE, node_id),), context=record)

    def test_expiry_without_a_term_has_no_effect_from_version_4_on(self):
        for version, is_alive in ((3, False), (4, True)):
            state = self.apply_together(self.add(1, version), Grant(2000), Expire(1, 0))
            self.assertEqual(leases.load(state, 1).alive, is_alive)

    def test_joins_are_recorded_from_version_3_on(self):
        for version, recorded in ((2, set()), (3, {1, 2})):
            state = self.apply_together(self.add(1, version), self.add(2))
            self.assertEqual(set(join_history.load(state)), recorded)
