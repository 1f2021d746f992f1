"""Committed entries, and the snapshots that replace them."""

from __future__ import annotations

from twisted.trial.unittest import SynchronousTestCase

from tests.support.node import make_bench
from uring.node.members.member import Member, encode_member
from uring.raft.encoding import seal
from uring.raft.membership import encode_conf_change
from uring.raft.messages import Append, Heartbeat, InstallSnapshot
from uring.raft.types import (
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
        bench = make_bench(self.mktemp(), bootstrap=False, node_id=4)
        self.addCleanup(bench.close)
        node, members = bench.node, ConfState(voters=(1, 3), learners=(4,))
        node.admission.clusters[1] = b"c" * 16
        entries = []
        for index, kind in enumerate((ConfChangeKind.ADD_NODE, ConfChangeKind.ADD_LEARNER), 1):
            record = encode_member(index, Member(f"127.0.0.1:808{index}", b"i" * 16))
            change = ConfChange(changes=(ConfChangeSingle(kind, index),), context=record)
            entries.append(seal(1, index, EntryKind.CONF_CHANGE_V2, encode_conf_change(change)))
        append = Append(to=4, from_=1, term=1, prev_index=0, prev_term=0, entries=tuple(entries))
        node.peers.receive(1, [append])
        bench.settle()
        node.raft.step(Heartbeat(to=4, from_=1, term=1, commit=2))
        snapshot = Snapshot(SnapshotMeta(10, 1, members))
        node.raft.step(InstallSnapshot(to=4, from_=1, term=1, snapshot=snapshot))
        node.loop._take_ready()
        self.assertFalse(node.loop._apply())
        self.assertEqual(node.raft.conf_state, members)
