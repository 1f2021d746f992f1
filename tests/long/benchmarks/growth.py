"""The program that times each feature at two sizes, with a real node."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from bench.growth import __main__ as growth
from contrib import ROOT


class TrialTests(SynchronousTestCase):
    def test_only_the_selected_rows_are_reported_and_no_data_is_left(self):
        directory = Path(self.mktemp())
        directory.mkdir()
        options = growth.parse_options(["keys:export", "keys:panels", f"--directory={directory}"])
        rows = growth.run_trial(ROOT, "keys", 3, options)
        self.assertEqual([each.name for each in rows], ["the dashboard's panels", "uring export"])
        self.assertGreater(min(min(it.node_seconds, it.client_seconds) for it in rows), 0)
        self.assertEqual(list(directory.iterdir()), [])
