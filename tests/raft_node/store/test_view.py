"""The lifetime of a view's LevelDB snapshot, which must never be left to the cycle collector."""

import gc
from unittest.mock import Mock, call

from twisted.trial.unittest import SynchronousTestCase

from uring.raft_node.store.database import Database
from uring.raft_node.store.view import StateView


class StateViewTests(SynchronousTestCase):
    def setUp(self):
        self.leveldb = Mock()
        self.database = Database(self.leveldb, Mock(), Mock())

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
