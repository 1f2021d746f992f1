"""The long runs' command line, their tox environments, and the nightly workflow."""

import io
import re
import signal
import subprocess
import sys
import tempfile
from configparser import ConfigParser
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path

import yaml
from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT, sandbox
from tests.long.catalog import RUNS
from tests.long.runner import Report
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS

NOT_NIGHTLY = {
    "py315": "tests.yml covers this version",
    **dict.fromkeys(("lint", "types"), "bin/test runs ruff and mypy for each change"),
    "integration": "py314 includes these tests",
    "coverage": "it runs py314's tests again, and its report has no threshold",
    "bench": "it measures, and has no verdict",
    "screenshots": "it regenerates pictures, and has no verdict",
    "conformance": "it needs a checkout of etcd's Raft library",
    "containers": "it needs Kubernetes' servers, which Ubuntu does not package",
}
"""The tox environments and long runs that the nightly workflow leaves out, with the reasons."""


def read_tox():
    tox = ConfigParser(interpolation=None)
    tox.read(ROOT / "tox.ini")
    return tox


def tox_environments():
    tox = read_tox()
    sections = {each.removeprefix("testenv:") for each in tox if each.startswith("testenv:")}
    return sections | set(tox["tox"]["env_list"].split(", "))


def nightly_job():
    workflow = yaml.safe_load((ROOT / ".github" / "workflows" / "nightly.yml").read_text())
    return workflow["jobs"]["tox"]


def nightly_matrix():
    return nightly_job()["strategy"]["matrix"]


class NightlyTests(SynchronousTestCase):
    def test_each_environment_and_run_is_nightly_or_has_a_reason_not_to_be(self):
        defined = {*tox_environments(), *RUNS}
        matrix = nightly_matrix()
        added = {each["environment"] for each in matrix["include"] if "environment" in each}
        nightly = {*matrix["environment"], *matrix["run"], *added}
        self.assertEqual(nightly ^ (defined - set(NOT_NIGHTLY)), set())
        self.assertEqual(set(NOT_NIGHTLY) - defined, set())

    def test_workflow_names_only_runs_of_the_catalog(self):
        matrix = nightly_matrix()
        extended = {each["run"] for each in matrix["include"] if "run" in each}
        self.assertEqual(extended - set(matrix["run"]), set())
        self.assertEqual(set(matrix["run"]) - set(RUNS), set())

    def test_seaweedfs_reaches_the_run_that_would_otherwise_skip_it(self):
        (step,) = [each for each in nightly_job()["steps"] if "WEED=" in each.get("run", "")]
        self.assertIn(step["if"], [f"matrix.run == '{run}'" for run in nightly_matrix()["run"]])
        self.assertIn("WEED", read_tox()["testenv:long"]["pass_env"].split(", "))


class ToxTests(SynchronousTestCase):
    @slow
    def test_each_documented_environment_and_run_exists(self):
        paths = [ROOT / "README.md"]
        for folder in ("docs", "examples", "src", "tests"):
            paths += [each for each in (ROOT / folder).rglob("*") if each.suffix in (".md", ".py")]
        text = "\n".join(path.read_text("utf-8") for path in paths)
        names = set(",".join(re.findall(r"tox -e ([a-z][\w,-]*\w)", text)).split(","))
        self.assertEqual(names - tox_environments(), set())
        self.assertEqual(set(re.findall(r"tox -e long -- ([a-z][\w-]*)", text)) - set(RUNS), set())


class CatalogTests(SynchronousTestCase):
    def run_long(self, *arguments):
        command = [sys.executable, "-m", "tests.long", *arguments]
        return subprocess.run(
            command, cwd=ROOT, capture_output=True, text=True, timeout=WAIT_SECONDS
        )

    def test_each_run_has_a_program(self):
        for name, run in RUNS.items():
            path = ROOT.joinpath(*run.python_arguments([])[1].split("."))
            programs = path / "__main__.py", path.with_suffix(".py")
            self.assertTrue(any(each.exists() for each in programs), name)

    def test_arguments_replace_the_defaults_but_not_the_layer(self):
        run = RUNS["sim-jobs"]
        fixed = ["-m", "tests.long.sim", "--layer", "jobs"]
        self.assertEqual(run.python_arguments([]), [*fixed, "--seeds", "2000"])
        self.assertEqual(run.python_arguments(["--seed", "7"]), [*fixed, "--seed", "7"])

    @slow
    def test_runs_are_listed_if_none_is_named(self):
        done = self.run_long()
        self.assertEqual(done.returncode, 0)
        self.assertRegex(done.stdout, r"sim-jobs +Simulate jobs")

    @slow
    def test_unknown_run_fails(self):
        done = self.run_long("missing")
        self.assertEqual(done.returncode, 1)
        self.assertIn("'missing' is not one of these runs", done.stderr)

    @slow
    def test_run_gets_the_arguments_and_sets_the_exit_code(self):
        done = self.run_long("quota", "missing")
        self.assertEqual(done.returncode, 2)
        self.assertIn("there is no scenario missing", done.stderr)


class SandboxTests(SynchronousTestCase):
    @slow
    def test_signals_stop_a_run_again_after_a_sandboxed_scenario(self):
        if lacking := sandbox.lacking():
            self.skipTest(lacking)
        before = {each: signal.getsignal(each) for each in (signal.SIGINT, signal.SIGTERM)}
        for number, handler in before.items():
            self.addCleanup(signal.signal, number, handler)
        self.assertEqual(sandbox.run_inside("keyword", []), 0)  # a module that prints nothing
        self.assertEqual({each: signal.getsignal(each) for each in before}, before)


class ReportTests(SynchronousTestCase):
    def test_exception_fails_the_run_after_the_remaining_scenarios(self):
        def run():
            with Report() as report:
                with report.scenario("first"):
                    raise ValueError("planted")
                with report.scenario("second"):
                    report.check([("it ran", True)])

        folder = Path(self.mktemp()).absolute()
        folder.mkdir()
        self.patch(tempfile, "tempdir", str(folder))
        with redirect_stdout(io.StringIO()) as output, redirect_stderr(output):
            self.assertEqual(self.assertRaises(SystemExit, run).code, 1)
        self.assertIn("ValueError: planted", output.getvalue())
        self.assertIn("ok: it ran", output.getvalue())
        (kept,) = folder.iterdir()
        self.assertIn("first", kept.name)
