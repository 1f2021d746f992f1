"""The value log: where appended values are, and that a crash leaves no place without its value."""

import errno
import os
from pathlib import Path
from typing import Any
from unittest import mock

from tests.raft_node.store.base import DirectoryTestCase, run, sync, write
from tests.selection import slow
from uring.raft_node.store import state_writer as writer_module
from uring.raft_node.store import value_log
from uring.raft_node.store.failures import DirectoryError, StoreDamaged
from uring.raft_node.store.leveldb import flush
from uring.raft_node.store.log import LogFlush
from uring.raft_node.store.state import StateStore
from uring.raft_node.store.value_log import MARK, open_values


def append(state: StateStore, *indexes: int) -> None:
    """Append a value of 1000 bytes at each index."""
    for index in indexes:
        transaction = state.begin()
        transaction.append(b"c%03d" % index, b"%03d " % index * 250)
        transaction.commit(index, 1)


class ValueLogTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.patch(value_log, "FILE_BYTES", 5000)
        self.directory = self.open()
        write(self.directory.log, run(1, 100))
        self.state = self.directory.state

    def files(self, path: Path | None = None) -> list[str]:
        """Return the index in the name of each file."""
        names = sorted(each.name for each in ((path or self.path) / "db").glob("*.values"))
        return [bytes.fromhex(name.removesuffix(".values")).decode() for name in names]

    def indexes(self, source: Any) -> list[int]:
        """Return the index in each value, after comparing it with the one in the key."""
        found = [(key, value) for key, value in source.iterate(b"c")]
        for key, value in found:
            self.assertEqual(value, (key[1:] + b" ") * 250)
        return [int(key[1:]) for key, _ in found]

    def test_places(self) -> None:
        """LevelDB has only places; a flush ends a large file."""
        for start in range(1, 15, 2):
            append(self.state, start, start + 1)
            sync(self.state)
        self.assertEqual(self.files(), ["c", "c007", "c013"])
        stored = [value for _, value in self.state.db.iterator(prefix=b"\x02c")]
        self.assertTrue(all(value.startswith(MARK) and len(value) < 20 for value in stored))
        self.directory.close()
        self.assertEqual(self.indexes(self.open().state), list(range(1, 15)))

    @slow
    def test_short_log(self) -> None:
        """A log that is shorter than one large file also releases its old values."""
        self.patch(value_log, "FILE_BYTES", 100_000)
        self.patch(value_log, "SMALL_FILE_BYTES", 1000)
        for index in range(1, 81):
            append(self.state, index)
            if index % 2 == 0:
                self.state.delete_range(b"c", b"c%03d" % max(0, index - 24)).write()
                sync(self.state)
        files = self.state.database.values.files
        self.assertLessEqual(sum(file.size for file in files), 30_000)
        self.assertLessEqual(len(files), value_log.SMALL_FILES + 1)
        self.assertEqual(self.indexes(self.state), list(range(56, 81)))

    def test_undone_by_a_crash(self) -> None:
        """Files that LevelDB does not refer to are removed at the start, and begun again."""
        append(self.state, *range(1, 7))
        sync(self.state)
        append(self.state, 7, 8)
        self.state.write_all()
        crashed = self.crash()
        self.assertEqual(self.files(crashed), ["c", "c007"])
        state = self.open(crashed).state
        self.assertEqual((self.files(crashed), self.indexes(state)), (["c"], list(range(1, 7))))
        append(state, 7)
        self.assertEqual(self.indexes(state), list(range(1, 8)))

    def test_deleted(self) -> None:
        """A file is removed after a flush without its keys, and views can still read it."""
        for start in (1, 7, 13):
            append(self.state, *range(start, start + 6))
            sync(self.state)
        view = self.state.view()
        job = self.state.delete_range(b"c", b"c014")
        job.write()
        job.done()
        self.assertEqual(self.files(), ["c", "c007", "c013"])
        sync(self.state)
        self.assertEqual(self.files(), ["c013"])
        self.assertEqual(self.indexes(self.state), list(range(14, 19)))
        self.assertEqual(self.indexes(view), list(range(1, 19)))
        view.close()

    def test_written_after_a_flush_has_begun(self) -> None:
        """LevelDB does not flush what is written later, so the values are stored in a file."""

        def flush_early(db: Any) -> None:
            flush(db)
            append(self.state, 2)
            self.state.write_all()

        append(self.state, 1)
        self.patch(writer_module, "flush", flush_early)
        self.state.sync().write()
        (file,) = (self.path / "db").glob("*.values")
        self.assertEqual(file.stat().st_size, 2000)
        self.assertEqual(self.indexes(self.state), [1, 2])
        self.assertEqual(self.indexes(self.open(self.crash()).state), [1])

    def test_written_before_a_flush_has_begun(self) -> None:
        """LevelDB flushes what is written meanwhile, so the values are stored in LevelDB."""
        append(self.state, 1)

        def flush_late(db: Any) -> None:
            append(self.state, 2)
            self.state.write_all()
            flush(db)

        self.patch(writer_module, "flush", flush_late)
        self.state.sync().write()
        crashed = self.crash()
        (file,) = (crashed / "db").glob("*.values")
        self.assertEqual(file.stat().st_size, 1000)
        state = self.open(crashed).state
        self.assertEqual((state.applied_index, self.indexes(state)), (2, [1, 2]))

    def test_large_values_before_a_flush_has_begun(self) -> None:
        """They are not stored in LevelDB, but synced before LevelDB gets their pointers."""
        self.patch(value_log, "INLINE_BYTES", 1500)

        def flush_late(db: Any) -> None:
            append(self.state, 1, 2)
            self.state.write_all()
            file = self.state.database.files[-1]
            self.assertEqual((file.size, file.synced), (2000, 2000))
            flush(db)

        self.patch(writer_module, "flush", flush_late)
        self.state.sync().write()
        self.assertEqual(self.indexes(self.state), [1, 2])

    def test_written_after_an_early_flush(self) -> None:
        """LevelDB may begin a flush by itself while the log is stored; the next one follows.

        The second flush contains what was written in between, so these values must be synced.
        """
        original = LogFlush.write

        def write_much(log: LogFlush, db: Any) -> None:
            original(log, db)
            flush(db)
            append(self.state, 2)
            self.state.write_all()

        def check(db: Any) -> None:
            file = self.state.database.files[-1]
            self.assertEqual((file.size, file.synced), (2000, 2000))
            flush(db)

        append(self.state, 1)
        self.patch(LogFlush, "write", write_much)
        self.patch(writer_module, "flush", check)
        self.state.sync().write()

    def test_a_folder_that_cannot_be_listed_is_not_taken_for_an_empty_one(self) -> None:
        append(self.state, 1)
        sync(self.state)
        with mock.patch.object(os, "scandir", side_effect=OSError(errno.EIO, "I/O error")):
            self.assertRaises(OSError, open_values, self.path / "db", self.state.db)

    def test_damaged(self) -> None:
        """A wrong byte is noticed by the read, and a missing file by the start."""
        append(self.state, *range(1, 7))
        sync(self.state)
        append(self.state, 7)
        self.directory.close()
        first, last = sorted((self.path / "db").glob("*.values"))
        content = first.read_bytes()
        first.write_bytes(content[:10] + b"x" + content[11:])
        directory = self.open()
        self.assertRaises(StoreDamaged, self.indexes, directory.state)
        directory.close()
        last.unlink()
        self.assertRaises(DirectoryError, self.open)
