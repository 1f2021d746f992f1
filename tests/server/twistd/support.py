"""A directory in which a test runs twistd."""

import os
import shutil
import signal
import subprocess
import tempfile
from contextlib import suppress
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib.cluster import free_ports
from tests.selection import real_starts
from tests.support.programs import Program, environment, is_alive, python
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.sync import Client
from uring.errors import UringError

TWISTD = "from twisted.scripts.twistd import run; run()"
NOBODY = 65534


def pidfiles_in(folder):
    found = {}
    for path in folder.glob("*.pid"):
        with suppress(FileNotFoundError, ValueError):  # it is being deleted or written
            found[path.name] = int(path.read_text())
    return found


def kill_daemons_in(folder):
    for pid in set(pidfiles_in(folder).values()) - {os.getpid()}:
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


@real_starts
class TwistdTestCase(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(tempfile.mkdtemp(prefix="twistd-"))
        self.addCleanup(shutil.rmtree, self.folder)
        self.addCleanup(kill_daemons_in, self.folder)
        self.addresses = {it: f"127.0.0.1:{port}" for it, port in enumerate(free_ports(3), 1)}
        self.options = {"cwd": self.folder, "env": environment(self.folder)}

    def node(self, node_id=1):
        """Return the arguments from the plugin's name on."""
        role = ["--bootstrap"] if node_id == 1 else ["--peer", self.addresses[1]]
        address = self.addresses[node_id]
        return ["uring", "--id", node_id, "--endpoint", address, *role, "--journal-mb=16"]

    def run_to_end(self, command):
        """A daemon that kept the terminal's pipes open would make this time out."""
        options = {"capture_output": True, "text": True, "timeout": WAIT_SECONDS}
        return subprocess.run(command, **options, **self.options)

    def twistd(self, *arguments):
        return self.run_to_end(python("-c", TWISTD, *arguments))

    def daemon(self, *arguments):
        done = self.twistd(*arguments)
        self.assertEqual((done.returncode, done.stdout, done.stderr), (0, "", ""))

    def in_background(self, *arguments):
        log = Path(tempfile.mkstemp(".out", dir=self.folder)[1])
        return self.enterContext(Program(python("-c", TWISTD, *arguments), log, **self.options))

    def pidfiles(self):
        return pidfiles_in(self.folder)

    def client(self, node_id=1):
        return self.enterContext(Client(self.addresses[node_id], timeout=WAIT_SECONDS))

    def wait_until_served(self, node_id=1):
        client = self.client(node_id)
        wait_until(lambda: client.put("probe", "1") or True, "a write", ignoring=UringError)

    def end(self, pid, number=signal.SIGTERM):
        os.kill(pid, number)
        wait_until(lambda: not is_alive(pid), f"the exit of {pid}")
