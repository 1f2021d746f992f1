"""The value log over a disk that forgets: many short histories with power cuts."""

from contextlib import ExitStack
from random import Random
from unittest.mock import patch

from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.bugs import planted
from tests.long.sim.stores import Files, open_files, simulated_files
from tests.raft_node.store.base import merge, run, sync, write
from tests.selection import slow
from uring.raft_node.store import value_log
from uring.raft_node.store.failures import DirectoryError, StoreDamaged
from uring.raft_node.store.state import StateStore

ENTRIES, STEPS = 60, 40
BUGS = (
    "appended values are not synced before a flush",
    "LevelDB flushes by itself before the values are synced",
    "the name of a value file is not synced",
    "value files are removed before a flush",
    "values that a crash has undone are kept",
    "the size of pending changes is too small",
)

LOSSES = (AssertionError, DirectoryError, StoreDamaged, KeyError)
"""The exceptions that show that a value or a file is missing."""


def simulate(seed: int) -> None:
    """Append values, flush, delete the oldest values, and lose power, in random order.

    Raises one of :data:`LOSSES` if a value is lost.
    """
    random = Random(seed)
    with ExitStack() as stack:
        stack.enter_context(simulated_files(random))
        stack.enter_context(patch.object(value_log, "FILE_BYTES", random.choice((1, 2000))))
        stack.enter_context(patch.object(value_log, "UNFLUSHED_BYTES", 2000))
        files, deleted, synced = Files(random), 0, 0
        directory = open_files(files, 1)
        write(directory.log, run(1, ENTRIES))
        for _ in range(STEPS):
            state = directory.state
            step = random.random()
            if step < 0.6 and state.applied_index < ENTRIES:
                index = state.applied_index + 1
                transaction = state.begin()
                transaction.append(b"c%02d" % index, b"%02d" % index * random.randrange(1, 200))
                transaction.put(b"k%d" % (index % 9), b"%02d" % index * random.randrange(400))
                transaction.commit(index, 1)
                state.write_all()
            elif step < 0.7:
                sync(state)
                synced = state.applied_index
            elif step < 0.8:
                deleted = max(deleted, state.applied_index - random.randrange(5))
                job = state.delete_range(b"c", b"c%02d" % deleted)
                job.write()
                job.done()
            elif step < 0.82:
                merge(state)
            elif step < 0.9:
                if random.random() < 0.7:
                    files.lose_power()
                directory = open_files(files, 1)
                assert directory.state.applied_index >= synced
                deleted = min(deleted, directory.state.applied_index)
            else:
                check(directory.state, deleted)
        check(directory.state, deleted)


def check(state: StateStore, deleted: int) -> None:
    """Check that the values after ``deleted`` are there, up to the applied index."""
    found = {int(key[1:]): value for key, value in state.iterate(b"c")}
    for index, value in found.items():
        assert {value[at : at + 2] for at in range(0, len(value), 2)} == {b"%02d" % index}
    kept = [index for index in sorted(found) if index >= deleted]
    assert kept == list(range(max(1, deleted), state.applied_index + 1)), (kept, deleted)


class ValueLogTests(SynchronousTestCase):
    @slow
    def test_power_cuts(self) -> None:
        """No value is lost after it was flushed, and none that was undone comes back."""
        for seed in range(300):
            simulate(seed)

    def test_planted_bugs(self) -> None:
        """Without any one of its protections, a value is lost in some of the histories."""
        for bug in BUGS:
            with planted(bug), self.assertRaises(LOSSES):
                for seed in range(1000):
                    simulate(seed)
