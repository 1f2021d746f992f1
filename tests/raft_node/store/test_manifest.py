"""Tests of uring.raft_node.store.manifest: which records a power cut has left incomplete."""

from pathlib import Path
from random import Random

import hypothesis.strategies as st
from hypothesis import given, settings
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.leveldb_logs import PAGE, append_record, lose_pages, read_records
from tests.support.properties import examples
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.manifest import BLOCK, HEADER, SECTOR, find_torn_record

SIZES = st.lists(
    st.one_of(
        st.integers(0, 600),
        st.integers(BLOCK - 60, BLOCK + 60),
        st.integers(0, 2 * BLOCK),
    ),
    min_size=1,
    max_size=6,
)
"""Sizes of the records."""


class TornTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.path = Path(self.mktemp())

    def find(self, data: bytes) -> int | None:
        self.path.write_bytes(data)
        return find_torn_record(self.path)

    def build(self, sizes: list[int], random: Random) -> tuple[bytes, list[int]]:
        """Return the content of a file, and where in it each record ends."""
        data, ends = bytearray(), [0]
        for size in sizes:
            value = bytes(size // 2) + random.randbytes(size - size // 2)
            append_record(data, value)
            ends.append(len(data))
        return bytes(data), ends

    @settings(deadline=None, max_examples=examples(60))
    @given(SIZES, st.integers(0, 1 << 32))
    def test_last_record(self, sizes: list[int], seed: int) -> None:
        """If the last record has lost anything, it is found, and what is before it is whole."""
        random = Random(seed)
        data, ends = self.build(sizes, random)
        synced, share = ends[-2], random.random()
        torn = data[: random.randint(synced, len(data))] if random.random() < 0.3 else data
        size = random.choice((SECTOR, PAGE))
        torn = lose_pages(torn, synced, lambda: random.random() < share, size)
        found = self.find(torn)
        if torn == data:
            self.assertIsNone(found)
        elif found is None:
            # Nothing is left of it, or only the padding of the block before it.
            self.assertLess(len(torn) - synced, HEADER.size)
        else:
            self.assertLess(found - synced, HEADER.size)
            self.assertEqual(len(list(read_records(torn[:found]))), len(sizes) - 1)

    @settings(deadline=None, max_examples=examples(60))
    @given(SIZES, st.integers(0, 1 << 32))
    def test_record_before_others(self, sizes: list[int], seed: int) -> None:
        """If an earlier record has lost anything, the file is never accepted."""
        random = Random(seed)
        data, ends = self.build([*sizes, 10], random)
        first = random.randrange(len(sizes))
        begin, end = ends[first], random.choice(ends[first + 1 : -1])
        torn = lose_pages(data[:end], begin, lambda: True, SECTOR) + data[end:]
        if torn != data:
            with self.assertRaises((StoreDamaged, plyvel.CorruptionError)):
                self.assertIsNone(self.find(torn))
                list(read_records(torn))

    @settings(deadline=None, max_examples=examples(60))
    @given(SIZES, st.integers(0, 1 << 32))
    def test_flipped_bit(self, sizes: list[int], seed: int) -> None:
        """A flipped bit in the last record is no torn write, unless a sector of it is zeros."""
        random = Random(seed)
        data, ends = bytearray(), [0]
        for size in sizes:
            value = bytes(random.choices(range(1, 256), k=size))
            append_record(data, value)
            ends.append(len(data))
        data[random.randrange(ends[-2], len(data))] ^= 1 << random.randrange(8)
        with self.assertRaises((StoreDamaged, plyvel.CorruptionError)):
            self.assertIsNone(self.find(bytes(data)))
            list(read_records(bytes(data)))

    @slow
    def test_short_fragment(self) -> None:
        """A later record counts, even if little of it lies in the block of the incomplete one."""
        for left in range(13):
            data = bytearray()
            append_record(data, b"v" * 1000)
            missing = BLOCK - len(data) - 2 * HEADER.size - left
            append_record(data, b"v" * missing)
            self.assertEqual(len(data), BLOCK - HEADER.size - left)
            append_record(data, b"v" * 1000)
            data[PAGE : 2 * PAGE] = bytes(PAGE)
            self.assertRaises(StoreDamaged, self.find, bytes(data[: BLOCK + 100]))
