"""The history of changes: old revisions, compaction, and the size of the records."""

from itertools import islice
from random import Random
from unittest.mock import patch

from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.core.keyspace.base import KeyspaceTestCase
from tests.core.keyspace.etcd import Uring, commands, random_range
from tests.selection import slow
from tests.support.fake_engine import copy_of
from tests.support.memory_state import MemoryState
from tests.support.properties import examples
from uring.core.auth.permissions import ADMIN, needed
from uring.core.keyspace import history, keys
from uring.core.keyspace.changes import Change, decode
from uring.core.keyspace.commands import Compact, CompactResult, Put, Range, Refused, Txn

A, B = b"ka", b"kb"


class HistoryTestCase(KeyspaceTestCase):
    def delete_compacted(self) -> None:
        """Delete the records below the floor, as each node does when it has time."""
        start, end = history.compacted_keys(self.state)
        for key, _ in [*self.state.iterate(start)]:
            if key < end:
                self.state.delete(key)

    def records(self) -> int:
        return len([*self.state.iterate(b"c")])


class LargeRecordTests(HistoryTestCase):
    @slow
    def test_same_bytes(self):
        """Large records are encoded in another way, with the same result."""
        for count in (1, 15, 16, 192, 70_000):
            changes = [Change(5, b"k", b"new", b"old")] * count
            states = MemoryState(), MemoryState()
            for state, limit in zip(states, (1, 1 << 30), strict=True):
                with patch.object(history, "RECORD_BYTES", limit):
                    (record,) = history.append(state, 5, 7, changes)
                self.assertEqual(decode(record.changes), changes)
            self.assertEqual(states[0], states[1])


class OldRevisionTests(HistoryTestCase):
    @given(seed=st.integers(0, 2**32), record_bytes=st.sampled_from((1, 200, 256 << 10)))
    @settings(max_examples=examples(40), deadline=None)
    def test_copies(self, seed: int, record_bytes: int) -> None:
        """Reads of each revision that is kept return the same as reads of a copy made then."""
        self.setUp()
        chance, single, waiting = Random(seed), Uring(), []
        copies: dict[int, MemoryState] = {1: MemoryState()}
        with patch.object(history, "RECORD_BYTES", record_bytes):
            for command in islice(commands(seed, single), 60):
                single.apply(command)
                copies[single.machine.revision(single.state)] = copy_of(single.state)
                waiting.append(command)
                if chance.random() < 0.3:
                    self.apply(*waiting)
                    waiting = []
            newest = max(copies)
            floor = chance.randint(1, newest)
            self.apply(*waiting, Compact(floor))
        if chance.random() < 0.5:
            self.delete_compacted()
        for revision, state in copies.items():
            query = random_range(chance)
            found = self.query(replace(query, revision=revision))
            if revision < floor:
                self.assertEqual(found.code, "compacted")
            else:
                self.assertEqual(found, keys.read(state, query, revision))
        self.assertEqual(self.query(Range(A, revision=newest + 1)).code, "future_revision")

    def test_in_a_transaction(self) -> None:
        """Transactions read only the present revision: an old one takes too long."""
        self.apply(Put(A, b"1"), Put(A, b"2"))
        self.assertIsInstance(self.one(Txn((), (Range(A, revision=2),))), Refused)


class CompactionTests(HistoryTestCase):
    def test_compact(self) -> None:
        """A compaction sets the oldest revision; each refusal has a code of its own."""
        self.apply(*[Put(A, b"%d" % number) for number in range(8)])
        applied = self.apply(Compact(5))
        self.assertEqual((applied.results, applied.floor), ([CompactResult(5)], 5))
        codes = [self.one(Compact(revision)).code for revision in (4, 5, 10)]
        self.assertEqual(codes, ["compacted", "compacted", "future_revision"])
        self.assertEqual(self.one(Compact(9)), CompactResult(9))

    def test_permission(self) -> None:
        """Only administrators may forget the history of all keys."""
        self.assertEqual(needed(Compact(2)), ADMIN)

    def test_digest(self) -> None:
        """Nodes that have deleted old records and nodes that have not are equal replicas."""
        for number in range(8):
            self.apply(Put(A, b"%d" % number))
        self.apply(Compact(5))
        before = self.machine.digest(self.state)
        self.delete_compacted()
        self.assertEqual((self.records(), self.machine.digest(self.state)), (5, before))

    def test_records(self) -> None:
        """Large entries are split between revisions, and never within one."""
        puts = tuple(Put(b"k%d" % number, bytes(60_000)) for number in range(6))
        self.apply(Txn((), puts), *puts)
        sizes = [len(value) for _, value in self.state.iterate(b"c")]
        self.assertGreater(sizes[0], history.RECORD_BYTES)
        self.assertGreater(len(sizes), 2)
        self.assertLess(max(sizes[1:]), history.RECORD_BYTES + 100)
        found = history.read(self.state, 2, 1 << 30)
        self.assertEqual([each.revision for each in found], [2] * 6 + [3, 4, 5, 6, 7, 8])

    def test_excess(self) -> None:
        """A compaction keeps 7/8 of the limit that was exceeded."""
        for _ in range(99):
            self.apply(Put(A, bytes(1000)))
        size = history.present(self.state)[1]
        self.assertEqual(history.excess(self.state, 100, size), 0)
        self.assertEqual(history.excess(self.state, 80, size), 100 - 70)
        floor = history.excess(self.state, 1000, size // 2)
        before = history.size_before(self.state, floor)
        self.assertAlmostEqual((size - before) / (size // 2), 7 / 8, 1)
        self.apply(Compact(floor))
        self.delete_compacted()
        self.assertEqual(history.excess(self.state, 1000, size // 2), floor)

    def test_recovery(self) -> None:
        """After a recovery, no revision of the old cluster can be read or watched."""
        self.apply(Put(A, b"1"), Put(A, b"2"))
        self.machine.raise_counters(self.state, 1000)
        self.assertEqual(self.query(Range(A, revision=3)).code, "compacted")
        self.assertEqual(self.query(Range(A, revision=1003)).items[0].value, b"2")
        self.apply(Put(A, b"3"))
        self.assertEqual(self.query(Range(A, revision=1003)).items[0].value, b"2")
