"""The lifetime of a view's LevelDB snapshot."""

import gc
from unittest.mock import Mock

from twisted.trial.unittest import SynchronousTestCase

from uring.raft_node.store.view import StateView


class StateViewTests(SynchronousTestCase):
    def test_the_snapshot_of_a_forgotten_view_is_closed_before_the_collector_clears_it(self):
        database = Mock()
        view = StateView(database, lambda: None)
        view.hold()
        cycle = [view]
        cycle.append(cycle)
        del view, cycle
        gc.collect()
        database.snapshot().db.close.assert_called_once_with()
