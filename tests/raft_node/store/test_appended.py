"""Records that are only appended, and the deletion of the oldest of them."""

from unittest.mock import patch

from tests.raft_node.store.base import DirectoryTestCase, gather
from uring.core.keyspace.changes import Change, LargeEncoding, encode
from uring.raft_node.store import state as state_module
from uring.raft_node.store import value_log
from uring.raft_node.store.records import DATA
from uring.raft_node.store.snapshots import SnapshotSummary


class AppendedTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.state = self.open().state
        for index in range(1, 10):
            transaction = self.state.begin()
            transaction.append(b"c%d" % index, b"%d" % index)
            transaction.put(b"x", b"%d" % index)
            transaction.commit(index, 1)

    def test_read_in_order(self) -> None:
        """They are in views and iterators, and take no memory after they were written."""
        self.assertEqual(len([*self.state.iterate(b"c")]), 9)
        self.assertEqual(self.state.cache.records, {b"x": b"9"})

    def test_gathered(self) -> None:
        """Their size counts for the size of what is written together."""
        self.state.gather_bytes = 100_000
        self.assertFalse(self.state.wants_write)
        transaction = self.state.begin()
        transaction.append(b"c99", bytes(100_000))
        transaction.commit(10, 1)
        self.assertTrue(self.state.wants_write)

    def test_in_pieces(self) -> None:
        """A value that is produced while it is written is read like any other, also before."""
        changes = [Change(1, b"k%d" % number, b"", bytes(300)) for number in range(20)]
        transaction = self.state.begin()
        transaction.append(b"c99", LargeEncoding.of(b"head", changes))
        transaction.commit(10, 1)
        expected = [(b"c99", b"head" + encode(changes))]
        self.assertEqual(list(self.state.iterate(b"c99")), expected)
        with patch.object(value_log, "WRITE_BYTES", 1000):
            self.state.write_all()
        self.assertEqual(list(self.state.iterate(b"c99")), expected)

    def test_deleted(self) -> None:
        """A range is deleted in pieces, and what was committed before is written first."""
        with patch.object(state_module, "DELETED_AT_ONCE", 2):
            job = self.state.delete_range(b"c", b"c6")
            gather(self.state, 10, {b"x": b"10"})
            job.write()
            self.assertEqual(self.state.db.get(DATA + b"x"), b"9")
            job.done()
        self.assertEqual([key for key, _ in self.state.iterate(b"c")], [b"c6", b"c7", b"c8", b"c9"])
        self.assertEqual(self.state.get(b"x"), b"10")

    def test_skipped_by_snapshots(self) -> None:
        """A snapshot is the same whether a node has deleted the old records or not."""
        summaries: list[SnapshotSummary] = []
        for is_deleted in (False, True):
            if is_deleted:
                self.state.delete_range(b"c", b"c6").write()
            for size in (1, 60, 1 << 20):
                reader = self.state.snapshot_reader((b"c", b"c6"))
                chunk, following = reader.read(b"", size)
                while following is not None:
                    piece, following = reader.read(following, size)
                    chunk += piece
                reader.close()
                self.assertNotIn(b"c5", chunk)
                self.assertIn(b"c6", chunk)
                summaries.append(reader.summary())
        self.assertEqual(len(set(summaries)), 1)
