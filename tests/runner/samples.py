"""Tests with planted faults, which the tests of the runner and of ``.ci/run`` name one by one.

A test that fails only on its first try records that try in the folder ``SAMPLE_FOLDER``.
"""

import os
import subprocess
import sys
from importlib import import_module
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.support.leftovers import shared_fixture
from tests.support.waiting import wait_until

BUSY_SECONDS = 0.3
_BUSY_SERVER = f"""
import sys, time
for _ in sys.stdin:
    end = time.process_time() + {BUSY_SECONDS}
    while time.process_time() < end: pass
    print(flush=True)
"""


@shared_fixture
def _busy_server(stack):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
    return stack.enter_context(subprocess.Popen([sys.executable, "-c", _BUSY_SERVER], **pipes))


class Samples(SynchronousTestCase):
    def is_first_try(self):
        mark = Path(os.environ["SAMPLE_FOLDER"], self.id())
        is_first = not mark.exists()
        mark.touch()
        return is_first

    def test_pass(self):
        subprocess.run(["sleep", "0.1"])

    def test_busy_shared_server(self):
        server = _busy_server()
        print(file=server.stdin, flush=True)
        server.stdout.readline()

    def test_running_shared_server(self):
        _busy_server()

    def test_first_import(self):
        import_module("celery.app.base")

    def test_skip(self):
        self.skipTest("the hardware is missing")

    def test_wrong_once(self):
        subprocess.run(["true"])
        self.assertFalse(self.is_first_try(), "a wrong result")

    def test_timeout_once(self):
        if self.is_first_try():
            subprocess.run(["sleep", "60"], timeout=0)

    def test_timeout_without_process(self):
        wait_until(lambda: False, seconds=0)

    def test_timeout_and_wrong(self):
        self.addCleanup(self.fail, "a wrong result")
        wait_until(lambda: False, seconds=0)

    def test_timeout_after_wrong(self):
        try:
            self.fail("a wrong result")
        finally:
            subprocess.run(["sleep", "60"], timeout=0)

    def test_crash(self):
        os._exit(0)


def sample(name):
    return Samples(f"test_{name}").id()
