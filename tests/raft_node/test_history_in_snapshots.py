"""A long history is neither sent to new members as a whole, nor stored in backups."""

from tests.raft_node.harness_cluster import HarnessClusterTestCase
from tests.selection import slow
from tests.support.commands import put
from uring.core.keyspace import history
from uring.core.keyspace.commands import Compact, CompactResult, Range
from uring.core.keyspace.state_machine import StateMachine


class HistoryInSnapshotsTests(HarnessClusterTestCase):
    def setUp(self):
        self.patch(history, "SNAPSHOT_BYTES", 20_000)
        self.leader = self.found(trailing_entries=0)
        for number in range(50):
            self.leader.submit(put("a", f"{number + 2:01000}"))  # the value is the revision
            self.leader.settle()
        self.leader.node.compaction.flush()
        self.leader.settle()

    def read(self, harness, revision):
        answers = harness.query(Range(b"ka", revision=revision))
        self.pass_time(0.5)
        return getattr(answers[0], "code", None) or int(answers[0].items[0].value)

    @slow
    def test_new_member(self):
        """It says that the revisions which it lacks are compacted.  The others keep them."""
        new = self.add(2)
        oldest = new.node.engine.position().oldest_revision
        self.assertIn(oldest, range(40, 45))
        self.assertEqual(len([*new.directory.state.iterate(b"c")]), 52 - oldest)
        self.assertEqual(self.read(new, oldest), oldest)
        self.assertEqual(self.read(new, oldest - 1), "compacted")
        self.assertEqual(self.read(self.leader, 2), 2)

    def test_commands_have_the_same_results(self):
        new = self.add(2)
        answers = new.submit(Compact(10))
        self.pass_time(0.5)
        self.assertEqual(answers, [CompactResult(10)])
        self.assertGreater(new.node.engine.position().oldest_revision, 10)
        digests = {StateMachine().digest(each.directory.state) for each in self.harnesses.values()}
        self.assertEqual(len(digests), 1)

    @slow
    def test_a_backup_omits_the_history(self):
        backup, pieces = self.leader.node.engine.begin_backup(), []
        while not pieces or pieces[-1]:
            backup.next(pieces.append)
            self.leader.settle()
        self.assertIn(sum(map(len, pieces)), range(1000, 5000))
