"""How bin/setup.sh chooses a Python, and what it says if plyvel cannot be compiled.

Also what plain ``trial`` does in the environment that the script creates.
"""

import os
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow

SCRIPT = Path(__file__).resolve().parent.parent / "bin" / "setup.sh"
PRETEND = """\
import platform, sys
sys.version_info = {version!r}
if sys.argv[1] == "--version":
    print("Python", platform.python_version())
else:
    exec(sys.argv[2])
"""


class SetupScriptTests(SynchronousTestCase):
    def setUp(self):
        self.programs = Path(self.mktemp()).absolute()
        self.programs.mkdir()

    def add_program(self, name, command):
        path = self.programs / name
        path.write_text(f"#!/bin/sh\n{command}\n")
        path.chmod(0o755)

    def add_python(self, name, minor):
        source = PRETEND.format(version=(3, minor, 0))
        self.add_program(name, f'exec {shlex.join([sys.executable, "-c", source])} "$@"')

    def call(self, command, **variables):
        return subprocess.run(
            [shutil.which("bash"), "-c", f". {shlex.quote(str(SCRIPT))}; {command}"],
            env={"PATH": str(self.programs), **variables},
            capture_output=True,
            text=True,
            check=False,
        ).stdout

    @slow
    def test_a_python_with_wheels_is_preferred_to_the_default(self):
        self.add_python("python3", 15)
        self.add_python("python3.14", 14)
        self.assertEqual(self.call("find_python"), "python3.14\n")

    @slow
    def test_a_python_without_wheels_is_used_if_there_is_no_other(self):
        self.add_python("python3", 13)
        self.add_python("python3.15", 15)
        self.assertEqual(self.call("find_python"), "python3.15\n")

    @slow
    def test_uv_is_asked_for_the_checkouts_version_if_no_python_has_wheels(self):
        self.add_python("python3", 15)
        self.add_program("uv", 'while [ "$1" != --python ]; do shift; done; echo "/uv/$2/python"')
        version = (SCRIPT.parents[1] / ".python-version").read_text().strip()
        self.assertEqual(self.call("find_python"), f"/uv/{version}/python\n")
        self.add_python("python3.14", 14)
        self.assertEqual(self.call("find_python"), "python3.14\n")

    @slow
    def test_a_python_without_wheels_is_used_if_uv_fails(self):
        self.add_python("python3", 15)
        self.add_program("uv", "exit 2")
        self.assertEqual(self.call("find_python"), "python3\n")

    @slow
    def test_the_variable_python_overrides_the_preference(self):
        self.add_python("python3", 14)
        self.add_python("chosen", 15)
        self.assertEqual(self.call("find_python", PYTHON="chosen"), "chosen\n")

    @slow
    def test_a_missing_compiler_is_named(self):
        self.add_python("python3", 15)
        self.assertIn("  - a C++ compiler", self.call("can_install python3", CXX="c++"))

    @slow
    def test_missing_headers_are_named_without_blaming_the_compiler(self):
        self.add_python("python3", 15)
        self.add_program("c++", "exit 1")
        message = self.call("can_install python3", CXX="c++")
        self.assertIn("  - LevelDB's headers", message)
        self.assertNotIn("compiler", message)

    def test_no_build_tools_are_demanded_for_a_python_with_wheels(self):
        self.add_python("python3", 14)
        self.assertEqual(self.call("can_install python3 && echo yes", CXX="c++"), "yes\n")

    @slow
    def test_without_a_compiler_only_the_advice_is_printed_and_nothing_is_created(self):
        self.add_python("python3", 15)
        for name in ("cat", "cksum"):
            (self.programs / name).symlink_to(shutil.which(name))
        for name in ("pyproject.toml", "bin/setup.sh", "src/uring/__init__.py"):
            (self.programs / name).parent.mkdir(parents=True, exist_ok=True)
            (self.programs / name).touch()
        said = self.call('set_up "$PATH" "" 2>&1 || echo failed', CXX="c++")
        self.assertRegex(said, r"\APython \S+ has no wheel.*\n(  - .*\n)+Install .*\nfailed\n\Z")
        self.assertFalse((self.programs / ".venv").exists())


class PlainTrialTests(SynchronousTestCase):
    def setUp(self):
        self.place = Path(self.mktemp()).absolute()
        self.place.mkdir()

    def trial(self, name, preparation="pass"):
        source = f"import sys; {preparation}; from twisted.scripts.trial import run; run()"
        return subprocess.run(
            [sys.executable, "-c", source, name],
            env={**os.environ, "PYTHONPATH": str(SCRIPT.parents[1])},
            cwd=self.place,
            capture_output=True,
            text=True,
        )

    def test_environment_without_extras_can_import_the_tests(self):
        for name in ("pyproject.toml", "bin/setup.sh", "src/uring/__init__.py", ".venv/bin/python"):
            (self.place / name).parent.mkdir(parents=True, exist_ok=True)
            (self.place / name).touch(0o755)
        # This Python installs nothing, and names the checkout as its site-packages.
        (self.place / ".venv/bin/python").write_text("#!/bin/sh\npwd\n")
        (self.place / ".venv/.uring-runtime").write_text(f"outdated {self.place}")
        command = ["bash", "-c", '. "$0"; set_up "$1" ""', SCRIPT, self.place]
        subprocess.run(command, cwd=self.place, capture_output=True, check=True)
        self.assertEqual((self.place / "uring-tests.pth").read_text(), f"{self.place}\n")

    @slow
    def test_without_the_test_packages_trial_says_what_to_run(self):
        done = self.trial("tests.raft_node.raft", "sys.modules['hypothesis'] = None")
        self.assertNotEqual(done.returncode, 0)
        self.assertIn("Run bin/test", done.stdout + done.stderr)

    @slow
    def test_trial_uring_fails_and_says_where_the_tests_are(self):
        done = self.trial("uring")
        self.assertNotEqual(done.returncode, 0)
        self.assertIn("run bin/test", done.stdout)
