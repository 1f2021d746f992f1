"""Every way to create a cluster gives fencing tokens above those of any earlier cluster."""

import os
import re
import shutil
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.disk import directory_in_memory
from tests.support.programs import Program, environment, python
from tests.support.waiting import WAIT_SECONDS
from uring.client.sync import Client
from uring.core.keyspace.successor_revision import clock_revision
from uring.testing import fresh_node, running_node

URING = python("-m", "uring")
NODE = python("-m", "twisted", "uring")
EMBEDDING = """
import sys
from twisted.internet import reactor
from uring.server.embedded import EmbeddedNode
EmbeddedNode(*sys.argv[1:]).startService()
reactor.run()
"""
FIRST_WRITE = "from uring.client.sync import Client; print(Client().put('a', ''))"
CREATES = re.compile(
    r'(?<!def )\b(found_cluster|new_cluster\.create|EmbeddedNode)\((?!Service)|"-b"'
    r"|^initial-cluster =",
    re.MULTILINE,
)
ENTRANCES = {
    "cli/init/templates.py": ["uring_init"],
    "cli/local_cluster/server.py": ["uring_up"],
    "cli/one_machine/node_program.py": ["uring_up_with_a_command"],
    "raft_node/members/bootstrap.py": ["bootstrap", "initial_cluster", "embedded_node"],
    "server/recovery/new_cluster.py": ["uring_up_with_a_command"],
    "server/service.py": [],  # only finishes a creation whose first entries are in the log
    "testing/in_process.py": ["fresh_node", "running_node"],
}
"""Each file that creates a cluster, or starts a node that does, with the cases that reach it."""


class CompletenessTests(SynchronousTestCase):
    def test_each_file_that_creates_a_cluster_has_a_case(self):
        source = ROOT / "src/uring"
        found = {
            path.relative_to(source).as_posix()
            for path in source.rglob("*.py")
            if CREATES.search(path.read_text("utf-8"))
        }
        self.assertEqual(found, set(ENTRANCES))
        for names in ENTRANCES.values():
            for name in names:
                self.assertIn(f"test_{name}_starts_from_the_clock", dir(NewClusterTests))


@slow
class NewClusterTests(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.enterContext(directory_in_memory()))
        self.environment = environment(
            self.folder, URING_JOURNAL_MB="16", URING_DISK_RESERVE_MB="0"
        )
        self.address = f"127.0.0.1:{free_ports(1)[0]}"
        self.earlier = clock_revision(time.time())
        """No cluster that has existed before the test has exceeded this revision."""

    @contextmanager
    def running(self, *words):
        with Program(words, self.folder / "log", cwd=self.folder, env=self.environment) as program:
            try:
                yield
            finally:
                program.process.terminate()
                program.process.wait(WAIT_SECONDS)

    def complete(self, *words):
        return subprocess.run(
            words,
            cwd=self.folder,
            env=self.environment,
            capture_output=True,
            text=True,
            timeout=WAIT_SECONDS,
        )

    def assert_tokens_are_new(self, *endpoints, **access):
        with Client(*endpoints, timeout=WAIT_SECONDS, **access) as client, client.lock("a") as lock:
            self.assertTrue(self.earlier < lock.token < 2**53, lock.token)

    def check_node(self, *words, **access):
        """Also check that the node does not replace lost data beside its backups."""
        backups = self.folder / "backups"
        backups.mkdir()
        words = *words, "--data-dir=data", f"--backup-dir={backups}"
        with self.running(*words):
            self.assert_tokens_are_new(self.address, **access)
        shutil.rmtree(self.folder / "data")
        (backups / "today.backup").touch()
        self.assertIn("has backups", self.complete(*words).stderr)
        self.assertFalse((self.folder / "data").exists())

    def test_bootstrap_starts_from_the_clock(self):
        self.check_node(*NODE, "--bootstrap", f"--endpoint={self.address}")

    def test_initial_cluster_starts_from_the_clock(self):
        self.check_node(*NODE, f"--initial-cluster=1={self.address}", f"--endpoint={self.address}")

    def test_embedded_node_starts_from_the_clock(self):
        self.check_node(*python("-c", EMBEDDING), "--bootstrap", f"--endpoint={self.address}")

    def test_uring_init_starts_from_the_clock(self):
        self.complete(*URING, "init", self.address, "--no-settings").check_returncode()
        admin = self.folder / "uring-cluster/admin"
        self.address = f"https://{self.address}"
        access = {"ca": admin / "ca.pem", "token": (admin / "token").read_text().strip()}
        self.check_node(*NODE, "--config=uring-cluster/node-1/uring.toml", **access)

    def test_uring_up_starts_from_the_clock(self):
        port = free_ports(3)[0]
        with self.running(*URING, "up", f"--port={port}"):
            self.assert_tokens_are_new(f"127.0.0.1:{port + 1}")
        founder = self.folder / "uring-data/raft-leveldb-1"
        shutil.rmtree(founder)
        refusal = self.complete(*URING, "up", f"--port={port}").stderr
        self.assertIn(f"{founder} has no data", refusal)
        self.assertFalse(founder.exists())
        self.complete("sh", "-c", refusal.partition("start empty, run: ")[2]).check_returncode()
        with self.running(*URING, "up", f"--port={port}"):
            self.assert_tokens_are_new(f"127.0.0.1:{port + 1}")

    def test_uring_up_with_a_command_starts_from_the_clock(self):
        self.environment["URING_NODE_DIR"] = str(self.folder / "node")
        command = "--", *python("-c", FIRST_WRITE)
        first = int(self.complete(*URING, "up", *command).stdout)
        self.assertGreater(first, self.earlier)
        shutil.rmtree(self.folder / "node")
        refusal = self.complete(*URING, "up", *command).stderr
        self.assertFalse((self.folder / "node").exists())
        start_empty = refusal.partition("To start an empty node:\n")[2]
        self.environment["PATH"] = f"{Path(URING[0]).parent}{os.pathsep}{os.environ['PATH']}"
        self.assertGreater(int(self.complete("sh", "-c", start_empty).stdout), first)

    def test_fresh_node_starts_from_the_clock(self):
        with fresh_node() as node:
            self.assert_tokens_are_new(node.endpoint)

    def test_running_node_starts_from_the_clock(self):
        with running_node() as node:
            self.assert_tokens_are_new(node.endpoint)

    def test_a_test_node_starts_although_the_test_has_frozen_the_clock_in_the_past(self):
        self.earlier = 0
        with mock.patch("time.time", lambda: 1e9), running_node() as node:
            self.assert_tokens_are_new(node.endpoint)
