"""A power cut at each access to the disk while a snapshot is received and installed."""

import contextlib
from itertools import count
from random import Random

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.stores import Crashed, Files, open_files, simulated_files
from tests.raft_node.store.base import commit, run, write
from tests.selection import slow
from uring.raft_node.raft.types import HardState
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.state import StateStore

OLD = {b"both": b"old", b"only old": b"1"}
NEW = {b"both": b"new", b"only new": b"2", b"large": b"3" * 9000}
SEEDS = 20
"""The number of power cuts at each access; they lose different parts of what was not synced."""


def install(source: StateStore, directory: DataDirectory) -> None:
    reader, writer = source.snapshot_reader(), directory.state.snapshot_writer()
    position: bytes | None = b""
    while position is not None:
        chunk, position = reader.read(position, 1)
        writer.write(chunk)
    writer.finish(reader.summary(), reader.meta)
    reader.close()
    job = directory.install(writer)
    job.write()
    job.done()


class InstallTests(SynchronousTestCase):
    def cut(self, source: StateStore, step: int, seed: int) -> str:
        """Cut the power at a step; return "old", "new", or "finished" if there are fewer steps."""
        files = Files(Random(seed), journal_bytes=1 << 16)
        directory = open_files(files, 1)
        write(directory.log, run(1, 5))
        commit(directory.state, 5, OLD)
        write(directory.log, run(6, 8), HardState(3, 2, 5))  # only the journal has these
        files.crash_in, is_finished = step, False
        with contextlib.suppress(Crashed):
            install(source, directory)
            is_finished = True
        files.lose_power()
        files.begin()
        again, where = open_files(files, 1), f"step {step}, seed {seed}"
        log, state = again.log, again.state
        vote = log.hard_state.term, log.hard_state.vote
        self.assertEqual(vote, (3, 2), f"the vote is lost at {where}")
        self.assertEqual(again.identity.instance_id, directory.identity.instance_id, where)
        found = state.applied_index, log.last_index(), dict(state.iterate(b""))
        if found == (5, 8, OLD) and not is_finished:
            self.assertEqual(log.entries(6, 9, 1 << 20), run(6, 8), where)
            return "old"
        self.assertEqual(found, (20, 20, NEW), where)
        return "finished" if is_finished else "new"

    @slow
    def test_every_step(self) -> None:
        """The state and the log are completely old or completely new, and the vote is kept."""
        self.enterContext(simulated_files(Random(1)))
        source = open_files(Files(Random(1)), 2)
        write(source.log, run(1, 20, term=2))
        commit(source.state, 20, NEW, term=2)
        seen: set[str] = set()
        for step in count(1):
            outcomes = {self.cut(source.state, step, seed) for seed in range(SEEDS)}
            if outcomes == {"finished"}:
                break
            seen |= outcomes
        self.assertLessEqual({"old", "new"}, seen)
