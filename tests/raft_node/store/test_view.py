"""A view's LevelDB snapshot and cursors, which must never be left to the cycle collector."""

import gc
from unittest.mock import MagicMock, Mock, call, patch

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.store.base import DirectoryTestCase, gather
from uring.raft_node.store.database import Database
from uring.raft_node.store.failures import Health
from uring.raft_node.store.view import StateView


class StateViewTests(SynchronousTestCase):
    def setUp(self):
        self.leveldb = Mock()
        self.database = Database(self.leveldb, Mock(), Health())

    def new_view(self):
        view = StateView(self.database, lambda: None)
        view.hold()
        self.leveldb.reset_mock()
        return view

    def test_the_snapshot_of_a_forgotten_view_is_closed(self):
        cycle = [self.new_view()]
        cycle.append(cycle)
        del cycle
        gc.collect()
        self.assertEqual(self.leveldb.mock_calls, [call.snapshot().close()])

    def test_a_snapshot_is_closed_once_and_before_its_database(self):
        view = self.new_view()
        self.database.close()
        view.close()
        self.assertEqual(self.leveldb.mock_calls, [call.snapshot().close(), call.close()])

    def test_cursors_are_closed_before_their_snapshot(self):
        view = self.new_view()
        snapshot = self.leveldb.snapshot.return_value
        opened = snapshot.raw_iterator.return_value = MagicMock()
        opened.__enter__.return_value.valid.return_value = False
        self.assertEqual(list(view.iterate(b"a")), [])
        view.close()
        names = [name for name, _, _ in snapshot.mock_calls]
        self.assertEqual(names[-2:], ["raw_iterator().__exit__", "close"])


class CursorTests(DirectoryTestCase):
    def setUp(self):
        super().setUp()
        state = self.open().state
        self.keys = [b"%03d" % number for number in range(100)]
        gather(state, 0, dict.fromkeys(self.keys, b"value"))
        state.write_all()
        self.snapshot = Mock(wraps=state.db.snapshot())
        with patch.object(state.database, "db", Mock(snapshot=lambda: self.snapshot)):
            self.view = state.view()
        self.addCleanup(self.view.close)

    def test_consecutive_iterations_share_one_cursor(self):
        """Each new cursor reads a block of each level, and that block can hold a large value."""
        for key in reversed(self.keys):
            self.assertEqual(list(self.view.iterate(key)), [(key, b"value")])
            self.assertEqual(next(self.view.iterate_keys(b"", key)), key)  # stops early
        self.assertEqual(self.snapshot.raw_iterator.call_count, 1)

    def test_nested_iterations_do_not_move_each_other(self):
        found = [(key, *self.view.iterate_keys(b"050")) for key in self.view.iterate_keys(b"")]
        self.assertEqual(found, [(key, b"050") for key in self.keys])
        self.assertEqual(self.snapshot.raw_iterator.call_count, 2)

    def test_an_iteration_fails_once_its_view_is_closed(self):
        keys = self.view.iterate_keys(b"")
        next(keys)
        self.view.close()
        self.assertRaises(RuntimeError, list, keys)
