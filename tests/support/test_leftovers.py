"""Threads and processes that outlive their test are found."""

import os
import signal
import subprocess
from pathlib import Path
from threading import Event, Thread

from twisted.trial.unittest import SynchronousTestCase

from tests.platforms.features import needs_procfs
from tests.support.leftovers import Baseline, LeftBehind, marker, share, shared_marker
from tests.support.waiting import WAIT_SECONDS, wait_until


@needs_procfs
class LeftoverTests(SynchronousTestCase):
    def setUp(self):
        self.baseline = Baseline()

    def complaint(self):
        return str(self.assertRaises(LeftBehind, self.baseline.check, 0))

    def start_child(self, **variables):
        variables["PATH"] = os.defpath
        child = self.enterContext(subprocess.Popen(["sleep", "900"], env=variables))
        self.addCleanup(child.kill)
        return child

    def start_orphan(self, variables):
        command = "sleep 900 >/dev/null & echo $!"
        return int(subprocess.check_output(command, shell=True, env=os.environ | variables))

    def test_a_thread_is_named_until_it_exits(self):
        released = Event()
        self.addCleanup(released.set)
        Thread(target=released.wait, name="forgotten").start()
        self.assertIn("the thread forgotten", self.complaint())
        released.set()
        self.baseline.check()

    def test_a_child_is_named_and_killed(self):
        child = self.start_child()
        self.assertIn(f"the process {child.pid}:", self.complaint())
        self.assertEqual(child.wait(WAIT_SECONDS), -signal.SIGKILL)

    def test_an_orphan_is_named_and_killed(self):
        pid = self.start_orphan(marker())
        # Its variables cannot be read while the shell is replacing itself.
        wait_until(lambda: is_sleeping(pid))
        self.assertIn(f"the process {pid}: sleep 900", self.complaint())
        self.baseline.check()

    def test_shared_and_foreign_processes_are_left_alone(self):
        share(self.start_child().pid)
        self.addCleanup(os.kill, self.start_orphan(dict.fromkeys(marker(), "1")), signal.SIGKILL)
        self.assertEqual(self.baseline.new_processes(), [])

    def test_a_child_with_a_shared_programs_variables_is_left_alone(self):
        child = self.start_child(**shared_marker())
        wait_until(lambda: is_sleeping(child.pid))
        self.assertEqual(self.baseline.new_processes(), [])


def is_sleeping(pid):
    return "(sleep) S" in Path(f"/proc/{pid}/stat").read_text()
