"""The journal after a power cut, a failed sync, and a full turn."""

import errno
import os
from collections.abc import Iterable
from pathlib import Path
from random import Random

import hypothesis.strategies as st
from hypothesis import given, settings
from twisted.trial.unittest import SynchronousTestCase

from tests.long.sim.journal import SECTOR
from tests.platforms.features import needs
from tests.support.properties import examples
from uring.raft_node.raft.types import HardState
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.journal import (
    _HEAD,
    PAGE,
    Journal,
    JournalFile,
    JournalFull,
    JournalRecord,
    Position,
    create_file,
)

SIZES = st.lists(st.lists(st.integers(0, 6000), max_size=3), min_size=1, max_size=25)
"""For each record the sizes of its entries."""


class JournalTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.path = Path(self.mktemp())
        create_file(self.path, b"instance", 16 * PAGE)

    def open(self, start: Position) -> Journal:
        file = JournalFile(self.path)
        self.addCleanup(file.close)
        return Journal(file, 7, start)

    def write(self, journal: Journal, record: JournalRecord) -> Position:
        position = journal.allocate(record.entries)
        journal.write(position, record)
        journal.add(position, record, 0)
        return position

    def recovered(self, start: Position) -> list[JournalRecord]:
        journal, found = self.open(start), []
        for position, record in journal.recover():
            journal.add(position, record, 0)
            found.append(record)
        return found

    @settings(deadline=None, max_examples=examples(60))
    @given(SIZES, st.integers(0, 1 << 32))
    def test_torn_sectors(self, sizes: list[list[int]], seed: int) -> None:
        """If the last record lacks any sector, it goes as a whole, and nothing else does.

        If an earlier record lacks one, the file is refused.
        """
        self.setUp()
        random = Random(seed)
        journal = self.open(Position())
        records: list[tuple[Position, JournalRecord]] = []
        start = Position()
        for number, each in enumerate(sizes):
            # Values have many zeros, as those of some clients have.
            entries = [bytes(size // 2) + random.randbytes(size - size // 2) for size in each]
            record = JournalRecord(HardState(number, 1, 0), number, entries)
            try:
                records.append((self.write(journal, record), record))
            except JournalFull:
                start = journal.position
                journal.release(start)
                records = [(self.write(journal, record), record)]
        whole = [record for _, record in records]
        self.assertEqual(self.recovered(start), whole)
        content = self.path.read_bytes()
        self.lose(content, self.sectors(records[-1]), random)
        self.assertEqual(self.recovered(start), whole[:-1])
        if len(records) > 1:
            self.lose(content, self.sectors(random.choice(records[:-1])), random)
            self.assertRaises(StoreDamaged, self.recovered, start)

    def sectors(self, written: tuple[Position, JournalRecord]) -> range:
        """Return where the sectors of a record begin that are not all zeros."""
        position, record = written
        size = _HEAD.size + 4 * len(record.entries) + sum(map(len, record.entries))
        return range(position.offset, position.offset + size, SECTOR)

    def lose(self, content: bytes, sectors: Iterable[int], random: Random) -> None:
        """Replace some of the sectors by other bytes, at least one."""
        torn, changed = bytearray(content), list(sectors)
        for at in random.sample(changed, random.randint(1, len(changed))):
            torn[at : at + SECTOR] = random.randbytes(SECTOR)
        self.path.write_bytes(torn)

    def test_value_like_a_record(self) -> None:
        """A value that contains a record of another journal is not taken for a record."""
        journal = self.open(Position())
        self.write(journal, JournalRecord(HardState(1, 1, 0), 1, [b"a"]))
        first = self.path.read_bytes()[PAGE : 2 * PAGE]
        foreign = JournalFile(self.path)
        self.addCleanup(foreign.close)
        Journal(foreign, 8, Position()).write(
            Position(2, 2 * PAGE), JournalRecord(HardState(9), 9, [])
        )
        self.assertEqual(len(self.recovered(Position())), 1)
        self.assertEqual(self.path.read_bytes()[PAGE : 2 * PAGE], first)

    def test_flipped_bit(self) -> None:
        """A record with a flipped bit is refused if others follow it."""
        journal = self.open(Position())
        for number in range(3):
            self.write(journal, JournalRecord(HardState(number), number, [b"x" * 5000]))
        content = self.path.read_bytes()
        for at in range(PAGE, PAGE + 5000, 97):
            flipped = bytearray(content)
            flipped[at] ^= 1 << at % 8
            self.path.write_bytes(flipped)
            self.assertRaises(StoreDamaged, self.recovered, Position())

    @needs(os, "fdatasync")
    def test_cache_is_not_trusted(self) -> None:
        """An opened file is synced first, and is then read from the disk."""
        calls = []
        self.patch(os, "fdatasync", lambda file: calls.append("sync"))
        self.patch(os, "posix_fadvise", lambda file, *rest: calls.append(rest))
        self.open(Position())
        self.assertEqual(
            calls, ["sync", (0, 0, os.POSIX_FADV_DONTNEED), (0, 0, os.POSIX_FADV_RANDOM)]
        )

    @needs(os, "fdatasync")
    def test_failed_sync(self) -> None:
        """A failed sync is not tried again: the kernel does not write the same pages again."""
        journal, calls = self.open(Position()), []

        def fail(file: int) -> None:
            calls.append(file)
            raise OSError(errno.EIO, os.strerror(errno.EIO))

        self.patch(os, "fdatasync", fail)
        self.assertRaises(OSError, self.write, journal, JournalRecord(HardState(), 1, [b"a"]))
        self.assertEqual(len(calls), 1)
