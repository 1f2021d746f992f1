"""Power cuts of a whole node on a real ext4 file system."""

import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from subprocess import PIPE, Popen

from twisted.trial.unittest import SkipTest

from contrib.disks import Ext4, best
from contrib.sandbox import works
from tests.raft_node import scripted_peers
from tests.raft_node.scripted_peers import candidate, entries
from tests.raft_node.store.base import DirectoryTestCase
from tests.selection import slow
from uring.core.keyspace.records import CLIENT
from uring.raft_node.store.directory import DataDirectory

OPEN = """
import sys
from uring.raft_node.store.directory import open_directory
directory = open_directory(sys.argv[1], 1)
print(directory.identity.incarnation, flush=True)
sys.stdin.read()
"""
TERM = 30
"""By this term, the database has been flushed, and the journal has wrapped around."""


@contextmanager
def running(*arguments: object) -> Iterator[bytes]:
    """Start Python, yield the first line that it prints, and then kill it."""
    environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
    command = [sys.executable, *map(str, arguments)]
    with Popen(command, stdin=PIPE, stdout=PIPE, env=environment) as process:
        try:
            assert process.stdout is not None
            line = process.stdout.readline()
            assert line, "the process has ended"
            yield line
        finally:
            process.kill()


class PowerCutTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        if best(self.base) is not Ext4:
            raise SkipTest("a power cut needs root and a loop device")
        self.disk = Ext4(self.base / "disk", megabytes=64)
        self.addCleanup(self.disk.image.unlink)
        self.addCleanup(works, "umount", "-l", str(self.disk.path))
        self.path = self.disk.path / "node"
        self.node = ("-m", scripted_peers.__name__, self.path)

    def check(self, last_term: int) -> DataDirectory:
        """Check that the vote of TERM and all entries up to ``last_term`` survive the power cut."""
        self.disk.cut()
        directory = self.open()
        log, state = directory.log, directory.state
        vote = log.hard_state.term, log.hard_state.vote
        self.assertEqual(vote, (TERM, candidate(TERM)), "the vote is lost")
        sent = [each for term in range(1, last_term + 1) for each in entries(term)]
        self.assertEqual(log.last_index(), len(sent), "entries are lost")
        first = log.first_index()
        self.assertEqual(log.entries(first, len(sent) + 1, 1 << 30), sent[first - 1 :])
        self.assertGreater(state.applied_index, 0)
        for index in range(1, len(sent) + 1):
            is_stored = state.get(CLIENT + b"%d" % index) is not None
            self.assertEqual(is_stored, index <= state.applied_index, index)
        return directory

    @slow
    def test_vote(self) -> None:
        """The power fails at the moment when a vote is granted."""
        with running(*self.node, "vote", TERM):
            self.disk.shut_down()
        self.check(TERM - 1)

    @slow
    def test_entries(self) -> None:
        """The power fails at the moment when entries are acknowledged."""
        with running(*self.node, "append", TERM):
            self.disk.shut_down()
        self.check(TERM)

    @slow
    def test_killed_opened_and_cut(self) -> None:
        """The power fails as soon as the directory of a killed node has been opened."""
        with running(*self.node, "append", TERM):
            pass
        with running("-c", OPEN, self.path) as incarnation:
            self.disk.shut_down()
        identity = self.check(TERM).identity
        self.assertEqual(identity.incarnation, int(incarnation) + 1, "the incarnation is lost")
