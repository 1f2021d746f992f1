"""Log entries of format 1 have the same effect in the conversion as in the old program."""

import lzma
import os
from pathlib import Path

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.format1.memory_records import Records
from tests.selection import slow
from uring.core.keyspace.limits import TXN_OPERATIONS_MAX
from uring.core.keyspace.records import KeyValue
from uring.core.mring import model
from uring.core.placement.shares import unowned
from uring.raft_node.format1.state import State
from uring.raft_node.raft.types import Entry, EntryKind

HISTORIES = Path(os.environ.get("FORMAT1_HISTORIES", Path(__file__).with_name("histories.xz")))
"""Written by record_histories.py."""


def converted(records, entries=()):
    target = Records()
    state = State(target, records)
    for index, data in enumerate(entries):
        state.apply(Entry(1, index, EntryKind.NORMAL, data))
    state.store()
    # Only the changes in the log can be counted, so the versions of keys differ.
    return {key: v[:16] + v[20:] if key[:1] == b"k" else v for key, v in target.items()}


class HistoryTests(SynchronousTestCase):
    def setUp(self):
        self.histories = msgspec.msgpack.decode(lzma.decompress(HISTORIES.read_bytes()))

    def check(self, seeds):
        for seed in seeds:
            before = []
            for step, (entries, after) in enumerate(self.histories[seed]):
                found, expected = converted(before, entries), converted(after)
                different = {key for key, _ in found.items() ^ expected.items()}
                self.assertEqual(different, set(), f"seed {seed}, step {step}")
                before = after

    def test_rings_without_replicas(self):
        self.check(range(0, len(self.histories), 3))

    @slow
    def test_rings_with_replicas(self):
        """Their placement needs a search, which must end exactly as in the old program."""
        self.check(seed for seed in range(len(self.histories)) if seed % 3)


class LargeRingTests(SynchronousTestCase):
    @slow
    def test_largest_ring(self):
        """Format 1 allows larger rings than can be created now.  They can be read and changed."""
        size = 1 << 24
        commands = [["S", size, "continuous", 1], ["A", "n1"]]
        records = converted([], [msgspec.msgpack.encode([1, 1, 1, 0, commands])])
        items = (KeyValue(*each) for each in sorted(records.items()) if each[0][:5] == b"sring")
        ring = model.load("mring", 9, items)
        self.assertEqual((len(ring.targets), ring.names[ring.targets[-1]]), (size, "n1"))
        everything = ring.put_owners("owner", ring.targets, unowned(0))
        self.assertLess(2 * len(everything), TXN_OPERATIONS_MAX)
