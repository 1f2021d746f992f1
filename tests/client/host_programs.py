"""Runs a program that uses the client in a process of its own."""

import os
import sys
import textwrap
from importlib.util import find_spec

from twisted.internet.utils import getProcessOutputAndValue
from twisted.trial.unittest import SkipTest

from tests.end_to_end.base import ProcessTestCase
from tests.support.waiting import WAIT_SECONDS

HEAD = f"""
import os, signal, sys, time
address = sys.argv[1]
WAIT_SECONDS = {WAIT_SECONDS}

def in_child(check):
    pid = os.fork()
    if not pid:
        try:
            check()
        except BaseException:
            sys.excepthook(*sys.exc_info())
            os._exit(1)
        os._exit(0)
    assert os.waitpid(pid, 0)[1] == 0
"""


class HostTestCase(ProcessTestCase):
    async def check(self, script, needs=None, address=None):
        """Run a program, which must end without an error or a warning."""
        if needs and not find_spec(needs):
            raise SkipTest(f"{needs} is not installed")
        address = address or (await self.shared(1)).servers[0].address
        words = ["-c", HEAD + textwrap.dedent(script), address]
        warnings = {"PYTHONWARNINGS": "ignore::DeprecationWarning"}  # about forks beside threads
        found = await getProcessOutputAndValue(sys.executable, words, env=os.environ | warnings)
        self.assertEqual((found[1].decode(), found[2]), ("", 0))
