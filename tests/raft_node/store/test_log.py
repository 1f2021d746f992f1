"""Tests of uring.raft_node.store.log: batches, restarts, compaction, failure."""

import errno
import os
import shutil
from pathlib import Path
from typing import Any

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import (
    RuleBasedStateMachine,
    invariant,
    precondition,
    rule,
    run_state_machine_as_test,
)
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.store.base import DirectoryTestCase, commit, entry, gather, run, sync, write
from tests.selection import property_test
from tests.support.properties import examples
from uring.raft_node.raft.storage import Compacted, SnapshotTemporarilyUnavailable
from uring.raft_node.raft.types import Entry, HardState, Snapshot
from uring.raft_node.store.directory import DataDirectory, open_directory
from uring.raft_node.store.failures import DirectoryError, StoreDamaged, StoreFailed
from uring.raft_node.store.journal import PAGE, JournalFull
from uring.raft_node.store.leveldb import flush
from uring.raft_node.store.log_cache import ENTRY_OVERHEAD, EntryWindow, size_of
from uring.raft_node.store.records import ENTRY, ENTRY_END, entry_key

BIG = 1 << 30


class BatchTests(DirectoryTestCase):
    def test_visible_only_when_done(self) -> None:
        """Readers do not see what is not yet durable."""
        log = self.open().log
        batch = log.prepare(HardState(3, 2, 0), run(1, 2, term=3))
        self.assertEqual((log.last_index(), log.hard_state), (0, HardState()))
        batch.write()
        self.assertEqual(log.last_index(), 0)
        batch.done()
        self.assertEqual((log.last_index(), log.hard_state), (2, HardState(3, 2, 0)))

    def test_several_prepared(self) -> None:
        """Batches prepared before the first is written build on each other."""
        log = self.open().log
        batches = [
            log.prepare(HardState(1, 1, 0), run(1, 5)),
            log.prepare(HardState(2, 1, 0), run(3, 3, term=2)),
            log.prepare(None, run(4, 4, term=2)),
        ]
        for batch in batches:
            batch.write()
            batch.done()
        self.assertEqual(log.entries(1, 5, BIG), run(1, 2) + run(3, 4, term=2))
        crashed = self.open(self.crash())
        self.assertEqual(crashed.log.entries(1, 5, BIG), run(1, 2) + run(3, 4, term=2))
        self.assertEqual(crashed.log.hard_state, HardState(2, 1, 0))

    def test_gap(self) -> None:
        """Entries that do not follow the log, or each other, are refused."""
        log = self.open().log
        write(log, run(1, 2))
        self.assertRaises(ValueError, log.prepare, None, run(4, 5))
        self.assertRaises(ValueError, log.prepare, None, [entry(3), entry(5)])

    def test_byte_limit(self) -> None:
        """The limit counts data, from memory and from disk alike."""
        log = self.open(window_bytes=3 * (ENTRY_OVERHEAD + 40)).log
        write(log, [entry(i, data=b"x" * 10) for i in range(1, 11)])
        self.assertEqual([e.index for e in log.entries(1, 11, 35)], [1, 2, 3])
        self.assertEqual([e.index for e in log.entries(8, 11, 20)], [8, 9])
        self.assertEqual([e.index for e in log.entries(5, 11, BIG)], list(range(5, 11)))

    def test_failure_is_final(self) -> None:
        """The store accepts nothing after a failed write, even when there is space again."""
        directory = self.open()
        log, write_file = directory.log, directory.log.journal.file.write

        def refuse(offset: int, data: bytes) -> None:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        self.patch(log.journal.file, "write", refuse)
        batch = log.prepare(None, run(1, 1))
        self.assertIn("No space", str(self.assertRaises(StoreFailed, batch.write)))
        self.patch(log.journal.file, "write", write_file)
        self.assertRaises(StoreFailed, log.prepare, None, run(1, 1))
        self.assertRaises(StoreFailed, directory.state.begin)
        self.assertRaises(StoreFailed, directory.state.sync)
        self.assertTrue(directory.failed)


class RestartTests(DirectoryTestCase):
    def test_all_is_there(self) -> None:
        """A restart finds the hard state, and entries from the database and the journal."""
        directory = self.open()
        write(directory.log, run(1, 6), HardState(1, 1, 6))
        commit(directory.state, 6)
        write(directory.log, run(7, 10), HardState(1, 1, 7))
        log = self.open(self.crash()).log
        self.assertEqual(log.initial_state()[0], HardState(1, 1, 7))
        self.assertEqual(log.entries(1, 11, BIG), run(1, 10))

    def test_commit_follows_applied(self) -> None:
        """Applied entries count as committed, even if that hard state was not written yet."""
        directory = self.open()
        write(directory.log, run(1, 4), HardState(1, 1, 1))
        commit(directory.state, 3)
        self.assertEqual(self.open(self.crash()).log.initial_state()[0], HardState(1, 1, 3))

    def test_state_ahead_of_log(self) -> None:
        """A log that lost an applied entry is refused."""
        directory = self.open()
        write(directory.log, run(1, 4))
        commit(directory.state, 5)
        self.assert_refused("the state is at 5")

    def test_missing_entry(self) -> None:
        """A gap in the log is refused, and named."""
        directory = self.open()
        write(directory.log, run(1, 9))
        commit(directory.state, 9)
        directory.state.db.delete(entry_key(4))
        flush(directory.state.db)
        self.assert_refused("log entry 4 is missing")

    def test_falling_term(self) -> None:
        """Terms that fall along the log are refused."""
        log = self.open().log
        write(log, run(1, 3, term=5))
        write(log, [entry(4, term=2)])
        self.assert_refused("the terms fall from 5 to")

    def test_lost_tail(self) -> None:
        """A log that ends before its commit index is refused."""
        write(self.open().log, run(1, 3), HardState(1, 1, 4))
        self.assert_refused("log ends at 3, before commit index 4")

    def assert_refused(self, reason: str) -> None:
        problem = self.assertRaises(DirectoryError, open_directory, self.crash(), 1)
        self.assertIn(reason, str(problem))

    def test_damaged_entry(self) -> None:
        """An entry whose checksum fails ends the use of the store when it is read."""
        directory = self.open()
        write(directory.log, run(1, 9))
        commit(directory.state, 9)
        bad = bytearray(entry(4).record)
        bad[-1] ^= 1
        directory.state.db.put(entry_key(4), bytes(bad))
        flush(directory.state.db)
        log = self.open(self.crash()).log
        self.assertRaises(StoreDamaged, log.entries, 1, 9, BIG)
        self.assertRaises(StoreFailed, log.prepare, None, run(10, 10))


class CompactionTests(DirectoryTestCase):
    def stored(self, directory: DataDirectory) -> list[int]:
        """Return the indexes of the entries in the database."""
        with directory.log.database.db.iterator(start=ENTRY, stop=ENTRY_END) as items:
            return [int.from_bytes(key[1:]) for key, _ in items]

    def test_not_past_the_state(self) -> None:
        """The log is not compacted past the applied index."""
        directory = self.open()
        write(directory.log, run(1, 9))
        gather(directory.state, 8)
        self.assertRaises(ValueError, directory.state.sync, 9)
        self.assertRaises(ValueError, directory.state.sync, 0, 9)

    def test_journal_serves_followers(self) -> None:
        """Entries that the database does not store are read from the journal."""
        directory = self.open(window_bytes=1)
        for index in range(1, 21):
            write(directory.log, run(index, index))
        gather(directory.state, 15)
        sync(directory.state, 5, 12)
        self.assertEqual(self.stored(directory), list(range(13, 21)))
        self.assertEqual(directory.log.entries(6, 21, BIG), run(6, 20))
        self.assertRaises(Compacted, directory.log.term, 4)
        log = self.open(self.crash()).log
        self.assertEqual((log.first_index(), log.entries(13, 21, BIG)), (13, run(13, 20)))

    def test_read_during_a_flush(self) -> None:
        """Entries that only the database has can be read until a flush that drops them is done."""
        directory = self.open()
        write(directory.log, run(1, 9))
        gather(directory.state, 9)
        sync(directory.state, 2, 2)
        again = self.open(self.crash(), window_bytes=1)
        write(again.log, run(10, 12))
        job = again.state.sync(9, 9)
        job.write()
        self.assertEqual(again.log.entries(3, 10, BIG), run(3, 9))
        job.done()
        self.assertRaises(Compacted, again.log.term, 4)
        sync(again.state, 9, 9)
        self.assertEqual(self.stored(again), [10, 11, 12])

    def test_interrupted_flush(self) -> None:
        """LevelDB may flush by itself between any two writes, before the process ends."""
        directory = self.open()
        write(directory.log, run(1, 3))
        commit(directory.state, 1)
        write(directory.log, run(4, 4))
        write(directory.log, run(3, 3, term=2))
        write(directory.log, run(4, 4, term=2))
        crashed: list[Path] = []

        class Interrupted:
            raw_iterator = directory.state.db.raw_iterator

            @staticmethod
            def write_batch(transaction: bool) -> Any:
                flush(directory.state.db)
                crashed.append(self.crash(f"crashed {len(crashed)}"))
                return directory.state.db.write_batch(transaction=transaction)

        directory.log.flush(0, 1).write(Interrupted)
        for path in crashed:
            self.assertEqual(self.open(path).log.entries(2, 5, BIG), run(2, 2) + run(3, 4, term=2))

    def test_conflict_in_journal(self) -> None:
        """Replaced entries stay in the journal, but are not read, even after a crash."""
        self.path = self.base / "conflict"
        log = self.open().log
        for first in (1, 3, 5):
            write(log, run(first, first + 1))
        write(log, run(2, 4, term=2))
        for each in (log, self.open(self.crash()).log):
            each.forget_recent()
            self.assertEqual(each.last_index(), 4)
            self.assertEqual(each.entries(1, 5, BIG), run(1, 1) + run(2, 4, term=2))

    def test_full_journal(self) -> None:
        """A full journal must wait for a flush, after which old entries can be overwritten."""
        directory = self.open(journal_bytes=6 * PAGE)
        for index in range(1, 6):
            write(directory.log, run(index, index))
        self.assertRaises(JournalFull, directory.log.prepare, None, run(6, 6))
        gather(directory.state, 5)
        job = directory.state.sync(0, 5)
        self.assertRaises(JournalFull, directory.log.prepare, None, run(6, 6))
        job.write()
        job.done()
        self.assertEqual(directory.log.first_index(), 1)
        write(directory.log, run(6, 8))
        write(directory.log, run(9, 9))
        self.assertEqual(directory.log.first_index(), 3)
        self.assertEqual(directory.log.entries(3, 10, BIG), run(3, 9))
        self.assertEqual(self.open(self.crash()).log.entries(6, 10, BIG), run(6, 9))

    def test_too_large(self) -> None:
        """A batch that is larger than the journal is an error, not a reason to wait."""
        log = self.open(journal_bytes=6 * PAGE).log
        problem = self.assertRaises(StoreFailed, log.prepare, None, [entry(1, data=b"x" * 30_000)])
        self.assertIn("no room", str(problem))

    def test_snapshot_offered(self) -> None:
        """The snapshot has the applied index, and is not older than the beginning of the log."""
        directory = self.open()
        self.assertTrue(directory.log.snapshot().is_empty)
        write(directory.log, run(1, 3))
        commit(directory.state, 2)
        self.assertEqual(directory.log.snapshot().meta.index, 2)
        sync(directory.state, 2, 2)
        directory.log.forget_recent()
        write(directory.log, run(4, 4))
        directory.log.use_state(Snapshot)
        self.assertEqual(directory.log.first_index(), 1)
        directory.log.journal.forget(3)
        write(directory.log, run(5, 5))
        self.assertRaises(SnapshotTemporarilyUnavailable, directory.log.snapshot)


class WindowTests(SynchronousTestCase):
    def test_bounded(self) -> None:
        """The window drops its oldest entries when it is full, and keeps the newest."""
        size = size_of(entry(100))
        window = EntryWindow(limit=10 * size, end=100)
        for index in range(100, 200):
            window.extend([entry(index)])
            self.assertLessEqual(window.end - window.start, 12)
        self.assertEqual(window.get(199), entry(199))
        window.trim(198)
        self.assertEqual((window.start, window.end), (199, 200))

    def test_large_write(self) -> None:
        """Entries that were written together were read from the disk again to be applied."""
        window = EntryWindow(limit=size_of(entry(1)))
        window.extend(run(1, 5))
        self.assertEqual((window.start, window.end), (1, 6))
        window.extend([entry(6)])
        self.assertEqual((window.start, window.end), (6, 7))


class LogMachine(RuleBasedStateMachine):
    """A log with a small journal, compared with a list."""

    base: Path
    count = 0

    def __init__(self) -> None:
        super().__init__()
        LogMachine.count += 1
        self.path = self.base / str(LogMachine.count)
        self.term, self.compacted, self.applied = 1, 0, 0
        self.model: list[Entry] = []
        """All entries from index 1 on."""
        self.restart()

    @rule(
        back=st.integers(0, 4), count=st.integers(1, 6), rise=st.integers(0, 1), large=st.booleans()
    )
    def append(self, back: int, count: int, rise: int, large: bool) -> None:
        start = max(self.applied, len(self.model) - back) + 1
        self.term += rise
        data = b"x" * 3000 if large else b"x"
        new = [entry(index, self.term, data) for index in range(start, start + count)]
        try:
            write(self.directory.log, new, HardState(self.term, 1, self.applied))
        except JournalFull:
            sync(self.directory.state, self.compacted, self.compacted)
            write(self.directory.log, new, HardState(self.term, 1, self.applied))
        self.model[start - 1 :] = new

    @rule()
    def release_memory(self) -> None:
        self.directory.log.forget_recent()

    @precondition(lambda self: self.applied < len(self.model))
    @rule(data=st.data())
    def compact(self, data: Any) -> None:
        self.applied = data.draw(st.integers(self.applied + 1, len(self.model)))
        gather(self.directory.state, self.applied, term=self.model[self.applied - 1].term)
        self.compacted = data.draw(st.integers(self.compacted, self.applied))
        boundary = data.draw(st.integers(0, self.compacted))
        sync(self.directory.state, boundary, self.compacted)

    @rule()
    def restart(self) -> None:
        if hasattr(self, "directory"):
            self.directory.close()
            self.compacted = max(self.compacted, self.directory.log.first_index() - 1)
        self.directory: DataDirectory = open_directory(
            self.path, 1, journal_bytes=16 * PAGE, window_bytes=700
        )

    @invariant()
    def alike(self) -> None:
        log = self.directory.log
        first = log.first_index()
        assert first <= self.compacted + 1
        assert log.last_index() == len(self.model)
        assert log.entries(first, len(self.model) + 1, BIG) == self.model[first - 1 :]
        terms = [0, *(each.term for each in self.model)]
        assert [log.term(index) for index in range(first - 1, len(terms))] == terms[first - 1 :]
        assert log.hard_state.term == self.term or not self.model

    def teardown(self) -> None:
        self.directory.close()
        shutil.rmtree(self.path)


class ModelTests(DirectoryTestCase):
    @property_test
    def test_like_a_list(self) -> None:
        """The log is like a list through any appends, conflicts, compactions and restarts."""
        LogMachine.base = self.base
        run_state_machine_as_test(
            LogMachine,
            settings=settings(max_examples=examples(12), stateful_step_count=25, deadline=None),
        )
