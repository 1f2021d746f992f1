"""Runs ``uring`` commands against a test node."""

import subprocess
import sys
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.support.waiting import wait_until
from uring.client.sync import Client
from uring.testing.node import fresh_node


class CommandTestCase(SynchronousTestCase):
    wait_until = staticmethod(wait_until)

    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.client = self.enterContext(Client(self.node.endpoint))
        self.command = [sys.executable, "-m", "uring", "-e", self.node.endpoint]
        self.log = Path(self.mktemp())
        self.log.touch()

    def uring(self, *arguments, code=0):
        done = subprocess.run([*self.command, *arguments], capture_output=True, text=True)
        self.assertEqual(done.returncode, code, done.stdout + done.stderr)
        return done.stdout + done.stderr

    def cron(self, expression, script, *options):
        script = f'echo "$URING_ATTEMPT $URING_DUE" >> {self.log}; {script}'
        command = [*self.command, "cron", "job", expression, *options, "--", "sh", "-c", script]
        process = subprocess.Popen(command, stderr=subprocess.DEVNULL)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        return process
