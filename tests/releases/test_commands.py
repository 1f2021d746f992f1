"""The latest release's commands can read a node of this checkout, as during a rolling upgrade."""

import json
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from threading import Event

from twisted.trial.unittest import SynchronousTestCase

from contrib import SOURCE
from tests.releases import ring_program
from tests.releases.catalog import LATEST
from tests.selection import slow
from tests.support.disk import directory_in_memory
from tests.support.nodes import running_nodes
from tests.support.older_release import older_source
from tests.support.programs import environment, python
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli import exit_codes
from uring.client.sync import Client


@slow
class CommandTests(SynchronousTestCase):
    def setUp(self):
        self.release = older_source()
        # The doctor would report a slow disk.
        self.folder = Path(self.enterContext(directory_in_memory()))
        (self.node,) = self.enterContext(running_nodes(self.folder, 1, "--journal-mb=16"))
        self.client = self.enterContext(Client(self.node.address, timeout=WAIT_SECONDS))
        self.threads = self.enterContext(ThreadPoolExecutor())

    def uring(self, source, *words, code=exit_codes.OK):
        done = subprocess.run(
            python("-m", "uring", *words),
            env=environment(self.folder, URING_ENDPOINTS=self.node.address, PYTHONPATH=str(source)),
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )
        self.assertEqual((done.returncode, done.stderr), (code, ""), (words, done.stdout))
        return done.stdout

    def start_paused_timers(self):
        timers, ran = self.client.timers("mail"), Event()
        timers.set("first", after=0)
        self.threads.submit(timers.run, lambda run: ran.set())
        self.addCleanup(timers.stop)
        wait_until(ran.is_set, "the first run")
        self.uring(SOURCE, "timers", "pause", "mail")
        timers.set("second", after=0)

    def start_partitions(self):
        partitions, serves = self.client.partitions("jobs", count=4), Event()

        def serve(part):
            serves.set()
            part.wait_lost()

        self.threads.submit(partitions.run, serve)
        self.addCleanup(partitions.stop)
        wait_until(serves.is_set, "the first partition")
        self.uring(SOURCE, "partitions", "pause", "jobs", "3")

    def start_ring(self):
        ring = self.client.ring("store")
        ring.create(4)
        self.enterContext(ring_program.join(ring, self.folder, "a"))
        self.assertTrue(ring.wait(WAIT_SECONDS))

    def findings(self):
        report = json.loads(self.uring(self.release, "--json", "doctor", code=exit_codes.FINDINGS))
        return sorted((each["name"], each["subject"]) for each in report["findings"])

    def test_doctor_and_status_read_a_node_with_a_paused_set_partitions_and_a_ring(self):
        self.start_paused_timers()
        self.start_partitions()
        self.start_ring()
        self.assertIn(LATEST.version, self.uring(self.release, "--version"))
        self.assertEqual(
            self.findings(),
            [("paused-work", "partitions 'jobs'"), ("paused-work", "timers 'mail'")],
        )
        for name in ("status", "members"):
            self.assertIn(self.node.address, self.uring(self.release, "--text", name))
