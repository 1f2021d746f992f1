"""The example on SQLite, as its README describes it."""

import subprocess
import tempfile
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib.cluster import free_ports
from tests.long.shop.processes import program, wait_for
from tests.long.trials.service import TRIALS, ask, environment
from tests.selection import slow
from tests.support.programs import python
from tests.support.waiting import TEST_SECONDS, WAIT_SECONDS
from uring.client.sync import Client


@slow
class TrialsTests(SynchronousTestCase):
    def setUp(self):
        self.directory = Path(self.enterContext(tempfile.TemporaryDirectory(prefix="uring-")))

    def test_its_own_tests_pass(self):
        done = subprocess.run(
            python("-m", "pytest", "-q", "-p", "no:cacheprovider", TRIALS),
            env=environment(self.directory),
            capture_output=True,
            text=True,
            timeout=TEST_SECONDS,
        )
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)

    def test_one_command_starts_it(self):
        port = free_ports(4)[0]
        command = python(TRIALS / "start.py", "--port", port)
        service = program(command, environment(self.directory), self.directory / "log")
        service.start()
        self.addCleanup(service.stop)
        acme = {"name": "acme", "report_at": "08:00", "zone": "UTC"}
        wait_for("the sign-up", lambda: ask(port, "POST", "/tenants", **acme)[0] == 201)
        with Client(f"127.0.0.1:{port + 1}", timeout=WAIT_SECONDS) as client:
            wait_for("the timer", lambda: client.timers("trials").get("acme"))
            client.timers("trials").set("acme", after=0)
        wait_for("the expiry", lambda: "expired" in ask(port, "GET", "/tenants/acme")[1])
        self.assertEqual(service.stop(), 0)
        self.assertEqual(service.output.partition("Traceback")[1:], ("", ""))
