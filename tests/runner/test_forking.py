"""A forked process behaves like one that was really started."""

import json
import os
import signal
import subprocess
import sysconfig
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import patch

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import TestCase

from tests.platforms.features import needs_procfs
from tests.runner.forking import forked_starts
from tests.runner.preloads import PRELOADS
from tests.selection import real_starts, slow
from tests.support.programs import python

PROBE = """\
import json, os, sys
print(json.dumps({
    "is_forked": "colorsys" in sys.modules,
    "arguments": sys.argv,
    "path": sys.path,
    "directory": os.getcwd(),
    "variables": dict(os.environ),
    "parent": os.getppid(),
    "has_own_session": os.getsid(0) == os.getpid(),
    "descriptors": os.listdir("/proc/self/fd"),
    "input": sys.stdin.read(),
}))
print("an error", file=sys.stderr)
sys.exit(7)
"""
COMMAND = python("-m", "probe", "ä b", "-m")
VARIABLES = {"LANG": "C.UTF-8", "COLOR": "grün"}
OTHER_PATH = VARIABLES | {"PYTHONPATH": "/elsewhere"}
USUAL_PATH = VARIABLES | {"PYTHONPATH": sysconfig.get_path("purelib")}


@real_starts
@needs_procfs
class ForkTests(TestCase):
    def setUp(self):
        self.folder = self.enterContext(TemporaryDirectory())
        Path(self.folder, "probe.py").write_text(PROBE)
        self.enterContext(patch.dict(PRELOADS, probe=("colorsys",)))

    def probe(self, env=VARIABLES, **options):
        done = subprocess.run(
            COMMAND, cwd=self.folder, env=env, input=b"text", capture_output=True, **options
        )
        self.assertEqual((done.returncode, done.stderr), (7, b"an error\n"))
        return json.loads(done.stdout)

    def test_a_fork_differs_only_in_its_imports(self):
        for options in ({}, {"start_new_session": True}, {"env": OTHER_PATH}, {"env": USUAL_PATH}):
            real = self.probe(**options)
            self.assertFalse(real["is_forked"])
            with forked_starts():
                self.assertEqual(self.probe(**options), real | {"is_forked": True})

    def test_only_a_path_with_unusual_folders_gets_a_server_of_its_own(self):
        Path(self.folder, "probe.py").write_text("print(hash('a'))")

        def hash_of_server(variables):
            with forked_starts():
                return subprocess.check_output(COMMAND, cwd=self.folder, env=variables)

        self.assertEqual(hash_of_server(USUAL_PATH), hash_of_server(VARIABLES))
        self.assertNotEqual(hash_of_server(OTHER_PATH), hash_of_server(VARIABLES))

    async def test_the_reactor_gets_the_output_and_exit_code_of_a_fork(self):
        with forked_starts():
            output, error, code = await getProcessOutputAndValue(
                COMMAND[0], COMMAND[1:], VARIABLES, self.folder, stdinBytes=b"text"
            )
        self.assertEqual((code, error), (7, b"an error\n"))
        self.assertEqual(json.loads(output), self.probe() | {"is_forked": True})

    def test_a_fork_can_be_killed_by_its_id(self):
        options = {"cwd": self.folder, "env": VARIABLES, "stdin": subprocess.PIPE}
        with forked_starts(), subprocess.Popen(COMMAND, **options) as process:
            os.kill(process.pid, signal.SIGKILL)
        self.assertEqual(process.returncode, -signal.SIGKILL)

    def test_an_option_that_a_fork_would_ignore_causes_a_real_start(self):
        with forked_starts():
            self.assertFalse(self.probe(umask=0o077)["is_forked"])

    @slow
    def test_an_import_that_installs_the_reactor_is_refused(self):
        PRELOADS["probe"] = ("twisted.internet.reactor",)
        with forked_starts():
            self.assertIn("created a reactor", str(self.assertRaises(RuntimeError, self.probe)))
