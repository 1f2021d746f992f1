"""On imitated Windows, the client works, and nodes and a ring's workers ask for WSL."""

import os
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import real_starts, slow
from tests.support.programs import environment, python
from tests.support.waiting import WAIT_SECONDS
from uring.testing import fresh_node

WINDOWS = Path(__file__).absolute().with_name("windows")


@slow
@real_starts
class WindowsTests(SynchronousTestCase):
    def run_python(self, *arguments, **variables):
        with TemporaryDirectory() as folder:
            env = environment(folder, **variables)
            env["PYTHONPATH"] += f"{os.pathsep}{WINDOWS}"
            return subprocess.run(
                python(*arguments),
                cwd=folder,
                env=env,
                capture_output=True,
                text=True,
                timeout=WAIT_SECONDS,
            )

    def check(self, name, **variables):
        done = self.run_python(WINDOWS / "checks.py", name, **variables)
        self.assertEqual(done.returncode, 0, done.stderr)
        self.assertNotIn("Traceback", done.stderr)

    def test_every_public_name_of_the_client_can_be_imported(self):
        self.check("imports")

    def test_a_loop_without_add_reader_accepts_connections(self):
        self.check("sockets")

    def test_both_routers_forward_a_request(self):
        with fresh_node() as node:
            self.check("routers", URING_ENDPOINTS=node.endpoint)

    def test_the_worker_of_a_ring_asks_for_wsl(self):
        self.check("ring")

    def test_a_node_asks_for_wsl_in_one_line(self):
        for command in (("uring", "up"), ("twisted", "uring")):
            done = self.run_python("-m", *command)
            self.assertNotEqual(done.returncode, 0)
            self.assertRegex(done.stderr, r"\Auring: a node cannot .* use WSL .*\n\Z")

    def test_a_test_node_asks_for_wsl(self):
        for name in ("fresh_node", "running_node"):
            done = self.run_python("-c", f"from uring import testing\nwith testing.{name}(): pass")
            self.assertIn("use WSL", done.stderr.splitlines()[-1])
