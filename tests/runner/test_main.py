"""``python -m tests`` records what has happened to each test."""

import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests.runner import durations, limit, results
from tests.runner.results import FAILED, PASSED, SKIPPED, Result
from tests.runner.samples import BUSY_SECONDS, sample
from tests.selection import slow
from tests.support.programs import environment, python

EXPECTED = {
    sample("pass"): (PASSED, False, True),
    sample("skip"): (SKIPPED, False, False),
    sample("wrong_once"): (FAILED, False, True),
    sample("timeout_once"): (FAILED, True, True),
    sample("timeout_without_process"): (FAILED, True, False),
    sample("timeout_and_wrong"): (FAILED, False, False),
    sample("timeout_after_wrong"): (FAILED, False, True),
}
"""The outcome, whether only a timeout has caused it, and whether a process was used."""


@slow
class ResultTests(SynchronousTestCase):
    def run_tests(self, *arguments):
        folder = self.enterContext(TemporaryDirectory())
        done = subprocess.run(
            python("-m", "tests", "named", *arguments),
            env=environment(folder, SAMPLE_FOLDER=folder, TEST_RESULTS="results"),
            cwd=folder,
            capture_output=True,
        )
        return done.returncode, {it.name: it for it in results.read(Path(folder, "results"))}

    def test_outcomes_and_times_are_recorded_with_and_without_workers(self):
        for options in ([], ["-j1"]):
            code, found = self.run_tests(*options, *EXPECTED)
            self.assertEqual(code, 1)
            self.assertEqual(
                {name: (it.outcome, it.timed_out, it.used_process) for name, it in found.items()},
                EXPECTED,
            )
            self.assertGreaterEqual(found[sample("pass")].seconds, 0.1)
            self.assertIn("a wrong result", found[sample("wrong_once")].details)

    def test_a_shared_servers_cpu_time_counts_only_for_the_test_that_uses_it(self):
        names = [sample(name) for name in ("skip", "busy_shared_server", "pass")]
        _, found = self.run_tests(*names)
        _, busy, later = (found[name].cpu_seconds for name in names)
        self.assertGreater(busy, BUSY_SECONDS * 0.9)
        self.assertLess(later, BUSY_SECONDS * 0.9)

    def test_only_the_first_user_of_a_library_or_a_shared_server_has_no_time_of_its_own(self):
        expected = {
            sample("first_import"): False,
            sample("busy_shared_server"): False,
            sample("running_shared_server"): True,
            sample("pass"): True,
        }
        _, found = self.run_tests(*expected)
        is_measured = {name: it.own_cpu_seconds is not None for name, it in found.items()}
        self.assertEqual(is_measured, expected)

    def test_a_test_that_kills_its_worker_fails(self):
        code, found = self.run_tests("-j1", sample("crash"))
        self.assertNotEqual(code, 0)
        self.assertEqual(found[sample("crash")].outcome, FAILED)

    def test_a_run_that_ends_early_has_its_own_exit_code(self):
        code, _ = self.run_tests("--exitfirst", sample("timeout_once"), sample("pass"))
        self.assertEqual(code, 2)


class LimitTests(SynchronousTestCase):
    def report(self, **seconds):
        return limit.report(
            [Result(it, PASSED, cpu_seconds=9, own_cpu_seconds=seconds[it]) for it in seconds]
        )

    def test_nothing_is_printed_if_no_test_exceeds_the_limit_by_itself(self):
        self.assertEqual(self.report(cheap=0.01, at_the_limit=0.3, first_import=None), [])

    def test_tests_above_the_limit_are_named_with_the_most_expensive_first(self):
        heading, *lines = self.report(above=0.31, cheap=0.01, far_above=2)
        self.assertIn("above 0.3 CPU s", heading)
        self.assertEqual(lines, ["  2.00  far_above", "  0.31  above"])

    def test_only_five_tests_are_named_and_the_others_are_counted(self):
        _, *lines, rest = self.report(a=1, b=2, c=3, d=4, e=5, f=6, g=7)
        self.assertEqual([line.split()[1] for line in lines], list("gfedc"))
        self.assertEqual(rest.strip(), "and 2 more")


class OrderTests(SynchronousTestCase):
    def test_long_tests_start_first_and_the_others_keep_their_order(self):
        table = Path(self.mktemp())
        seconds = {"short": 1, "long": 100, "less short": 2, "longest": 200, "removed": 300}
        durations.update([Result(name, PASSED, seconds=seconds[name]) for name in seconds], table)
        self.assertEqual(
            durations.longest_first(["short", "new", "long", "less short", "longest"], table),
            ["longest", "long", "short", "new", "less short"],
        )
