"""Runs ``uring up`` in a folder of its own."""

import os
import re
import signal
import subprocess
from contextlib import suppress
from itertools import count
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import real_starts
from tests.support.disk import directory_in_memory
from tests.support.programs import Program, environment, python
from tests.support.waiting import HEALTH_CHECK_SECONDS, WAIT_SECONDS, wait_until
from uring.cli.processes import children
from uring.client.sync import Client

UP = python("-m", "uring", "up")
IDLE = ("sh", "-c", "echo started; exec sleep 900")


def process_tree(pid):
    return [pid, *(each for child in children(pid) for each in process_tree(child))]


def command_line(pid):
    """Return an empty string if the process has exited."""
    with suppress(OSError):
        return Path(f"/proc/{pid}/cmdline").read_text()
    return ""


class Up(Program):
    def wait_for(self, text, times=1):
        wait_until(lambda: self.has_exited or self.output.count(text) >= times, text)
        assert self.output.count(text) >= times, self.output

    def wait(self):
        return self.process.wait(WAIT_SECONDS)

    @property
    def address(self):
        return re.search(r"this machine only, at http://(\S+)/", self.output)[1]

    def child(self, text):
        """Wait for the child that has ``text`` in its command line, and return its PID."""
        return wait_until(lambda: [it for it in children(self.pid) if text in command_line(it)])[0]

    def kill_node(self):
        os.kill(self.child("node_program"), signal.SIGKILL)

    def signal_each_process(self, number):
        for pid in process_tree(self.pid):
            with suppress(ProcessLookupError):
                os.kill(pid, number)


@real_starts
class UpTestCase(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(directory_in_memory()))
        self.data = self.folder / "uring-node"
        self.environment = environment(
            self.folder,
            XDG_CONFIG_HOME=str(self.folder),
            URING_JOURNAL_MB="16",
            URING_DISK_RESERVE_MB="0",
            UVICORN_TIMEOUT_WORKER_HEALTHCHECK=str(HEALTH_CHECK_SECONDS),
        )
        self._numbers = count()

    def start(self, *command, options=(), wrapper=(), **more):
        words = [*wrapper, *UP, *options, "--", *command]
        log = self.folder / f"{next(self._numbers)}.log"
        return self.enterContext(
            Up(words, log, cwd=self.folder, env=self.environment, start_new_session=True, **more)
        )

    def complete(self, *words, stdin="", **variables):
        return subprocess.run(
            words,
            cwd=self.folder,
            env=self.environment | variables,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )

    def client(self, up):
        up.wait_for("this machine only")
        token = (self.data / "token").read_text().strip()
        return Client(up.address, token=token, timeout=WAIT_SECONDS)

    def assertFails(self, done, code, text):
        self.assertEqual(done.returncode, code, done.stderr)
        self.assertIn(text, done.stderr)
        self.assertNotIn("Traceback", done.stderr)

    def assertGone(self, pids):
        self.assertEqual(list(filter(None, map(command_line, pids))), [])
