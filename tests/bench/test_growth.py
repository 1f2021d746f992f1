"""The program that times each feature at two sizes."""

from contextlib import redirect_stderr, redirect_stdout
from io import StringIO

from twisted.trial.unittest import SynchronousTestCase

from bench.cluster import ClusterFailed
from bench.growth import __main__ as growth
from bench.growth.rows import Row


class VerdictTests(SynchronousTestCase):
    def run_with(self, *trials):
        """Return the exit code and the last line.  Each trial is a row's fields, or an error."""
        remaining = iter(trials)

        def run_trial(*arguments):
            if isinstance(trial := next(remaining), Exception):
                raise trial
            return [Row("a step", *trial)]

        self.patch(growth, "run_trial", run_trial)
        with redirect_stdout(StringIO()) as output, redirect_stderr(output):
            code = growth.main(["keys"])
        return code, output.getvalue().splitlines()[-1]

    def test_a_row_that_grows_like_its_work_is_not_marked(self):
        line = "| keys: a step | 1,000 | 10 | 1.000 + 2.000 | 10.000 + 20.000 | 10.0 |"
        self.assertEqual(self.run_with((False, 1, 2), (False, 10, 20)), (0, line))

    def test_a_node_that_grows_faster_is_marked_beside_a_costly_client(self):
        code, line = self.run_with(*[(False, 0.01, 9), (False, 1, 9)] * 2)
        self.assertEqual((code, "**!**" in line), (1, True))

    def test_a_constant_row_that_grows_is_marked(self):
        self.assertEqual(self.run_with(*[(True, 1, 1), (True, 1, 3)] * 2)[0], 1)

    def test_a_mark_that_does_not_recur_is_dropped(self):
        trials = (True, 1, 1), (True, 1, 3), (True, 1, 1), (True, 1, 1)
        self.assertEqual(self.run_with(*trials)[0], 0)

    def test_a_failed_scenario_is_reported(self):
        self.assertEqual(self.run_with(ClusterFailed("no node")), (1, "no node"))
