"""docs/operations/one-node.md leads from one node to three, while a program keeps its lock."""

import subprocess
import sys

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from contrib import sandbox
from tests.manual.pages import ROOT
from tests.selection import slow
from tests.support.waiting import TEST_SECONDS


@slow
class PageTests(SynchronousTestCase):
    def test_the_commands_of_the_page_work(self):
        if reason := sandbox.lacking():
            raise SkipTest(reason)
        words = [sys.executable, "-m", "tests.end_to_end.one_node"]
        done = subprocess.run(words, cwd=ROOT, capture_output=True, text=True, timeout=TEST_SECONDS)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
