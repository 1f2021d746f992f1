"""``.ci/run``, the nightly workflow, and how the tests are kept from changing the machine."""

import os
import re
import shutil
import subprocess
import sys
from configparser import ConfigParser
from pathlib import Path

import yaml
from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.selection import slow
from tests.support import servers

STAND_INS = ROOT / "tests" / "support" / "package_managers"

SAMPLE_TESTS = """\
import os
from twisted.trial.unittest import SynchronousTestCase

class Tests(SynchronousTestCase):
    def test_plain(self):
        pass

    def test_with_program(self):
        if not os.path.exists(os.environ["PROGRAM"]):
            self.skipTest("the program is missing")

    def test_with_hardware(self):
        self.skipTest("no package helps")
"""
SAMPLE_RUNNER = """\
[ "$1" != --slow ] || { echo "7 passed, 0 failed, 0 skipped"; exit; }
PYTHONPATH=$PWD "$PYTHON" -m twisted.trial "${@:-tests}" >report
cat report
echo "$(grep -c 'OK]$' report) passed, 0 failed, $(grep -c ' .SKIPPED]$' report) skipped"
"""

NOT_NIGHTLY = {
    **dict.fromkeys(("py312", "py313", "py314", "py315"), "tests.yml covers these versions"),
    **dict.fromkeys(("lint", "types"), "bin/test runs ruff and mypy for each change"),
    "integration": "py311 includes these tests",
    "coverage": "it runs py311's tests again, and its report has no threshold",
    "bench": "it measures, and has no verdict",
    "screenshots": "it regenerates pictures, and has no verdict",
    "conformance": "it needs a checkout of etcd's Raft library",
    "litestream": "it needs Litestream, which Ubuntu does not package",
    "containers": "it needs Kubernetes' servers, which Ubuntu does not package",
}
"""The tox environments that the nightly workflow leaves out, with the reasons."""


class RunScriptTests(SynchronousTestCase):
    def run_ci(self, command, runner="true", installer="true"):
        """Run a copy of the script, with these commands in README.md, bin/test and .ci/install."""
        place = Path(self.mktemp()).absolute()
        other_block = "```\nfalse\n```\n"
        files = {
            "bin/test": f"#!/usr/bin/env bash\n{runner}\n",
            ".ci/install": f"#!/usr/bin/env bash\n{installer}\n",
            ".ci/run": (ROOT / ".ci" / "run").read_text(),
            "README.md": f"## Start\n{other_block}## Test\n```bash\n{command}\n```\n{other_block}",
            "tests/__init__.py": "",
            "tests/test_sample.py": SAMPLE_TESTS,
        }
        for name, text in files.items():
            path = place / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755)
        variables = {"PYTHON": sys.executable, "PROGRAM": str(place / "program"), "TEST_JOBS": "1"}
        return subprocess.run(
            [place / ".ci" / "run"], env=os.environ | variables, capture_output=True, text=True
        )

    @slow
    def test_readme_command_runs_and_decides_the_exit_code(self):
        for command, code in (("echo 'it ran'", 0), ("exit 3", 3)):
            done = self.run_ci(command)
            self.assertEqual(done.returncode, code)
            self.assertIn(f"+ {command}\n", done.stdout)

    @slow
    def test_slow_tests_follow_even_a_failure_and_are_counted(self):
        for first, second in ((0, 0), (1, 0), (0, 1)):
            done = self.run_ci(
                f"echo '10 passed, {first} failed, 2 skipped'; exit {first}",
                f'echo "ran with $*"; echo "5 passed, {second} failed, 1 skipped"; exit {second}',
            )
            self.assertEqual(done.returncode, first + second)
            self.assertIn("ran with --slow\n", done.stdout)
            last = done.stdout.splitlines()[-1]
            self.assertEqual(last, f"15 passed, {first + second} failed, 3 skipped")

    @slow
    def test_only_skipped_tests_run_again_after_the_installation(self):
        done = self.run_ci("bin/test", SAMPLE_RUNNER, 'touch "$PROGRAM"')
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertEqual(re.findall(r"test_plain .*\[(\w+)]", done.stdout), ["OK"])
        outcomes = re.findall(r"test_with_program .*\[(\w+)]", done.stdout)
        self.assertEqual(outcomes, ["SKIPPED", "OK"])
        self.assertEqual(done.stdout.splitlines()[-1], "9 passed, 0 failed, 1 skipped")

    def test_failed_installation_fails_the_run(self):
        done = self.run_ci("true", installer="exit 100")
        self.assertEqual(done.returncode, 100)
        self.assertEqual(done.stdout.splitlines()[-1], "0 passed, 0 failed, 0 skipped")


class PackageManagerTests(SynchronousTestCase):
    def test_child_processes_get_a_refusal(self):
        for name in ("apt-get", "dnf", "brew", "sudo"):
            self.assertEqual(Path(shutil.which(name) or "").parent.resolve(), STAND_INS.resolve())
            done = subprocess.run(f"{name} --version", shell=True, capture_output=True, text=True)
            self.assertEqual(done.returncode, 100)
            self.assertIn(f"refused: {name} --version", done.stderr)

    def test_run_script_leaves_installing_to_the_install_script(self):
        """Tests run copies of ``.ci/run``, so it must stay harmless without the stand-ins."""
        words = set(re.findall(r"[\w-]+", (ROOT / ".ci" / "run").read_text()))
        self.assertEqual(words & {each.name for each in STAND_INS.iterdir()}, set())

    def test_long_run_names_a_missing_server_instead_of_installing_it(self):
        error = self.assertRaises(SystemExit, servers.require_servers, "sh", "missing-server")
        self.assertIn("apt install missing-server)", str(error))


class NightlyTests(SynchronousTestCase):
    def test_each_tox_environment_runs_nightly_or_has_a_reason_not_to(self):
        tox = ConfigParser(interpolation=None)
        tox.read(ROOT / "tox.ini")
        defined = {name.partition(":")[2] for name in tox if name.startswith("testenv:")}
        defined.update(tox["tox"]["env_list"].split(", "))
        workflow = yaml.safe_load((ROOT / ".github" / "workflows" / "nightly.yml").read_text())
        matrix = workflow["jobs"]["tox"]["strategy"]["matrix"]
        nightly = {*matrix["environment"], *(each["environment"] for each in matrix["include"])}
        self.assertEqual(nightly ^ (defined - set(NOT_NIGHTLY)), set())
        self.assertEqual(set(NOT_NIGHTLY) - defined, set())
