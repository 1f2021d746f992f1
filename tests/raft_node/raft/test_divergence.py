"""Logs that have diverged, because members were started with older copies of their disks."""

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.raft.single_core import SingleCore
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.invariants import LogDiverged
from uring.raft_node.raft.messages import AppendResponse, Heartbeat, InstallSnapshot
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.types import ConfState, EntryKind, HardState, Snapshot, SnapshotMeta

MEMBERS = ConfState(voters=(1, 2, 3))


def member(node_id, term, log, commit, compacted=0):
    """Return a core whose log is given as words like "2a": a term, and the data, if any."""
    core = SingleCore(node_id)
    storage = core.storage
    words = enumerate(log.split(), 1)
    storage.append([seal(int(w[0]), at, EntryKind.NORMAL, w[1:].encode()) for at, w in words])
    storage.set_hard_state(HardState(term, 0, commit))
    if compacted:
        compact(core, compacted)
    core.raw = RawNode(core.settings, storage, core.raw._state.random)
    core.take()
    return core


def compact(core, index):
    core.storage.create_snapshot(index, MEMBERS)
    core.storage.compact(index)


def leader(term, log, *proposals):
    """Return node 2, which has won ``term`` and committed ``proposals`` together with node 3."""
    core = member(2, term - 1, log, 0).lead([3])
    for data in proposals:
        core.raw.propose(data)
    core.take()
    core.step(AppendResponse(to=2, from_=3, term=term, index=core.raw.last_index))
    core.take()
    return core


def connect(leading, following):
    """Deliver a heartbeat to node 1, and all messages that follow from it."""
    leading.tick()
    while messages := [each for each in leading.take() if each.to == 1]:
        for message in messages:
            following.step(message)
        for response in following.take():
            leading.step(response)


class DivergenceTests(SynchronousTestCase):
    def assertNoticed(self, leading, following):
        """The follower raises, with its log unchanged, and the leader has not counted it."""
        before = following.log(), following.raw.commit
        self.assertRaises(LogDiverged, connect, leading, following)
        self.assertEqual((following.log(), following.raw.commit), before)
        self.assertEqual(leading.raw.status().progress[1].match, 0)

    def test_a_committed_entry_of_another_term_is_detected(self):
        for proposals in ([], [b"x"] * 2, [b"x"] * 9):
            self.assertNoticed(leader(3, "1a", *proposals), member(1, 2, "1a 2 2b 2c", 4))

    def test_same_term(self):
        """The copies have elected a leader for a term that had one before."""
        for proposals in ([], [b"x"], [b"x"] * 2, [b"x"] * 9):
            self.assertNoticed(leader(2, "1a", *proposals), member(1, 2, "1a 2 2b 2c", 4))

    def test_later_leader(self):
        """The leader's term has begun after the follower's last entry, so only content differs."""
        self.assertNoticed(leader(4, "1a 2 2x 3"), member(1, 3, "1a 2 2b 3", 4))
        self.assertNoticed(leader(4, "1a 3 3x 3y"), member(1, 2, "1a 2 2b", 3))
        self.assertNoticed(leader(4, "1a 1x 1y 1z"), member(1, 2, "1a 2 2b", 3))

    def test_commit_index_that_was_not_written(self):
        self.assertNoticed(leader(3, "1a 2 2x"), member(1, 2, "1a 2 2b", 1))

    def test_follower_has_compacted(self):
        for term in (2, 3):
            self.assertNoticed(leader(term, "1a", b"x"), member(1, 2, "1a 2 2b 2c", 4, compacted=4))

    def test_leader_has_compacted(self):
        """No snapshot replaces the follower's data."""
        for term in (2, 3):
            leading = leader(term, "1a", *[b"x"] * 9)
            compact(leading, 10)
            self.assertNoticed(leading, member(1, 2, "1a 2 2b 2c", 4))

    def test_snapshot_of_an_earlier_term(self):
        snapshot = Snapshot(SnapshotMeta(9, 1, MEMBERS))
        message = InstallSnapshot(to=1, from_=2, term=3, snapshot=snapshot)
        self.assertRaises(LogDiverged, member(1, 2, "1a 2", 2).step, message)

    def test_acknowledgement_beyond_the_log(self):
        """A follower of an earlier release checks nothing, and must not count for a majority."""
        leading = leader(3, "1a")
        leading.step(AppendResponse(to=2, from_=1, term=3, index=40))
        self.assertEqual(leading.raw.status().progress[1].match, 0)
        self.assertEqual([each.disputed for each in leading.taken(Heartbeat)], [40])

    def test_lost_entries(self):
        """The leader knows what the follower has acknowledged, whatever the copy has there."""
        for term, log in ((3, "1a 3"), (2, "1a 2 2b 2c")):
            leading = leader(3, "1a", b"x")
            connect(leading, member(1, 1, "1a", 1))
            self.assertRaises(LogDiverged, connect, leading, member(1, term, log, 1))

    def test_ordinary_differences(self):
        """Missing entries, and uncommitted ones of another term, are no evidence."""
        for log, commit in (("1a", 1), ("1a 2 2b 2c 2d 2e", 1), ("1a 3 3x", 3)):
            leading, following = leader(4, "1a 3 3x", b"y"), member(1, 3, log, commit)
            connect(leading, following)
            self.assertEqual(following.log(), leading.log())
