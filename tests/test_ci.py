"""``.ci/run``, and how the tests are kept from changing the machine."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from dataclasses import asdict
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.runner.results import FAILED, PASSED, SKIPPED, Result
from tests.runner.samples import sample
from tests.selection import slow
from tests.support import servers

STAND_INS = ROOT / "tests" / "support" / "package_managers"

SCRIPTS = (".ci/run", ".ci/steps.py", "bin/setup.sh", "tests/runner/results.py")
REAL_RUNNER = f'cd build && PYTHONPATH="{ROOT}" exec "$PYTHON" -m tests named "$@"'


def reporting(*found, code=None):
    """Return a command that behaves as if bin/test had these results."""
    if code is None:
        code = int(any(each.outcome == FAILED for each in found))
    text = "".join(json.dumps(asdict(each)) + "\n" for each in found)
    return f'printf %s {shlex.quote(text)} >"$TEST_RESULTS"; exit {code}'


def counted(**counts):
    return [Result(f"{it}-{number}", it) for it in counts for number in range(counts[it])]


def timeout(name):
    return Result(name, FAILED, "the first traceback", timed_out=True, used_process=True)


def by_arguments(commands):
    """Return a bin/test that runs the command for its arguments."""
    branches = "".join(f"'{words}') {command} ;;\n" for words, command in commands.items())
    return f'echo "ran with $*"; case "$*" in\n{branches}esac'


class RunScriptTestCase(SynchronousTestCase):
    def run_ci(self, command, runner="true", installer="true", arguments=()):
        """Run a copy of the script, with these commands in README.md, bin/test and .ci/install."""
        place = self.place = Path(self.mktemp()).absolute()
        other_block = "```\nfalse\n```\n"
        files = {
            **{name: (ROOT / name).read_text() for name in SCRIPTS},
            "bin/test": f"#!/usr/bin/env bash\n{runner}\n",
            ".ci/install": f"#!/usr/bin/env bash\n{installer}\n",
            "README.md": f"## Start\n{other_block}## Test\n```bash\n{command}\n```\n{other_block}",
        }
        for name, text in files.items():
            path = place / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
            path.chmod(0o755)
        variables = {"PYTHON": sys.executable, "SAMPLE_FOLDER": str(place), "TEST_JOBS": "1"}
        return subprocess.run(
            [place / ".ci" / "run", *arguments],
            env=os.environ | variables,
            capture_output=True,
            text=True,
        )

    def calls(self, done):
        return re.findall(r"(?m)^ran with (.*)", done.stdout)


class RunScriptTests(RunScriptTestCase):
    @slow
    def test_readme_command_runs_and_decides_the_exit_code(self):
        for command, code in (("echo 'it ran'", 0), ("exit 1", 1), ("exit 3", 3)):
            done = self.run_ci(command)
            self.assertEqual(done.returncode, code)
            self.assertIn(f"+ {command}\n", done.stdout)

    @slow
    def test_slow_tests_follow_even_a_failure_and_are_counted(self):
        for first, second in ((0, 0), (1, 0), (0, 1)):
            done = self.run_ci(
                reporting(*counted(passed=10, failed=first, skipped=2)),
                by_arguments({"--slow": reporting(*counted(passed=5, failed=second, skipped=1))}),
            )
            self.assertEqual(done.returncode, first + second)
            self.assertIn("ran with --slow\n", done.stdout)
            last = done.stdout.splitlines()[-1]
            self.assertEqual(last, f"15 passed, {first + second} failed, 3 skipped")

    @slow
    def test_only_skipped_tests_run_again_after_the_installation(self):
        hardware = Result("hardware", SKIPPED)
        installed = reporting(Result("program", PASSED), hardware)
        commands = {
            "": reporting(Result("plain", PASSED), Result("program", SKIPPED), hardware),
            "-j1 program hardware": f"[ -e installed ] || exit 2; {installed}",
            "--slow": reporting(*counted(passed=7)),
        }
        done = self.run_ci("bin/test", by_arguments(commands), "touch installed")
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertEqual(self.calls(done), ["", "-j1 program hardware", "--slow"])
        self.assertEqual(done.stdout.splitlines()[-1], "9 passed, 0 failed, 1 skipped")

    @slow
    def test_heaviest_modules_are_printed_and_all_are_kept(self):
        quick = [Result(f"m{it}.Tests.test_a", PASSED, cpu_seconds=it) for it in range(30)]
        slow_test = Result("m1.Tests.test_b", PASSED, seconds=70, cpu_seconds=50)
        done = self.run_ci(reporting(*quick), reporting(slow_test))
        table = (self.place / "build/ci/modules.txt").read_text().splitlines()
        self.assertEqual(table[1].split(), ["51.0", "70.0", "2", "m1"])
        self.assertEqual((len(table), table[-1].split()[-1]), (31, "m0"))
        self.assertIn("\n".join([*table[:21], "== in total"]), done.stdout)
        self.assertRegex(done.stdout, r"\d+ s +\d+ CPU s  bin/test --slow")

    @slow
    def test_failed_installation_fails_the_run(self):
        done = self.run_ci("true", installer="exit 100")
        self.assertEqual(done.returncode, 100)
        self.assertEqual(done.stdout.splitlines()[-1], "0 passed, 0 failed, 0 skipped")


@slow
class RetryTests(RunScriptTestCase):
    def run_with(self, commands):
        """Return the exit code, and the arguments of the retries."""
        done = self.run_ci("bin/test", by_arguments(commands))
        return done.returncode, self.calls(done)[2:]

    def test_single_timeout_is_reported_as_flaky_with_its_first_traceback(self):
        done = self.run_ci("false", REAL_RUNNER, arguments=[sample("timeout_once")])
        self.assertEqual(done.returncode, 0, done.stdout)
        self.assertIn("TimeoutExpired", done.stdout.partition(f"FLAKY {sample('timeout_once')}")[2])
        self.assertEqual(done.stdout.splitlines()[-1], "1 passed, 0 failed, 0 skipped")

    def test_wrong_result_on_the_first_try_fails_the_run(self):
        done = self.run_ci("false", REAL_RUNNER, arguments=[sample("wrong_once")])
        self.assertEqual(done.returncode, 1)
        self.assertEqual(done.stdout.splitlines()[-1], "0 passed, 1 failed, 0 skipped")

    def test_five_timeouts_are_retried_one_by_one_but_not_six(self):
        for names, expected in (("abcde", (0, list("abcde"))), ("abcdef", (1, []))):
            commands = {name: reporting(Result(name, PASSED)) for name in names}
            commands[""] = reporting(*map(timeout, names[:3]))
            commands["--slow"] = reporting(*map(timeout, names[3:]))
            self.assertEqual(self.run_with(commands), expected)

    def test_retry_that_does_not_pass_fails_the_run(self):
        first = reporting(timeout("a"))
        crash = reporting(Result("a", PASSED), code=2)
        for second in (first, reporting(Result("a", SKIPPED)), reporting(), crash):
            self.assertEqual(self.run_with({"": first, "a": second}), (1, ["a"]))

    def test_timeout_without_another_process_is_not_retried(self):
        commands = {"": reporting(Result("a", FAILED, timed_out=True))}
        self.assertEqual(self.run_with(commands), (1, []))

    def test_flaky_test_does_not_hide_an_error_of_style_or_types(self):
        commands = {"": reporting(timeout("a"), code=2), "a": reporting(Result("a", PASSED))}
        self.assertEqual(self.run_with(commands), (2, ["a"]))


class PackageManagerTests(SynchronousTestCase):
    def test_child_processes_get_a_refusal(self):
        for name in ("apt-get", "dnf", "brew", "sudo"):
            self.assertEqual(Path(shutil.which(name) or "").parent.resolve(), STAND_INS.resolve())
            done = subprocess.run(f"{name} --version", shell=True, capture_output=True, text=True)
            self.assertEqual(done.returncode, 100)
            self.assertIn(f"refused: {name} --version", done.stderr)

    def test_run_script_leaves_installing_to_the_install_script(self):
        """Tests run copies of ``.ci/run``, so it must stay harmless without the stand-ins."""
        text = "".join((ROOT / ".ci" / name).read_text() for name in ("run", "steps.py"))
        words = set(re.findall(r"[\w-]+", text))
        self.assertEqual(words & {each.name for each in STAND_INS.iterdir()}, set())

    def test_long_run_names_a_missing_server_instead_of_installing_it(self):
        error = self.assertRaises(SystemExit, servers.require_servers, "sh", "missing-server")
        self.assertIn("apt install missing-server)", str(error))
