"""The blocks of LevelDB's files are freed by the store's thread, not under LevelDB's mutex."""

import contextlib
import os
from pathlib import Path

from tests.raft_node.store.base import DirectoryTestCase, commit, merge
from tests.support.disk import JOURNAL_BYTES
from uring.raft_node.store import open_files
from uring.raft_node.store.leveldb import flush
from uring.raft_node.store.open_files import HeldFiles


class HeldFilesTests(DirectoryTestCase):
    if not Path("/proc/self/fd").is_dir():
        skip = "needs the /proc of Linux"

    def held(self):
        """Return the names of the files that are open only for reading."""
        names = []
        for link in Path("/proc/self/fd").iterdir():
            with contextlib.suppress(FileNotFoundError):
                target = Path(os.readlink(link))
                if (
                    target.parent == self.path.resolve() / "db"
                    and link.lstat().st_mode & 0o200 == 0
                ):
                    names.append(target.name)
        return sorted(names)

    def deleted(self):
        return [name for name in self.held() if name.endswith("(deleted)")]

    def test_merge_of_leveldb(self):
        state = self.open(journal_bytes=JOURNAL_BYTES).state
        commit(state, 1, {b"k": b"v"})
        tables = {f"{each.name} (deleted)" for each in self.path.glob("db/*.ldb")}
        state.db.compact_range(start=b"", stop=b"\xff")
        flush(state.db)
        self.assertLessEqual(tables, set(self.deleted()))
        state.free_files().write()
        self.assertEqual(self.deleted(), [])

    def test_space_is_released_at_once(self):
        directory = self.open(journal_bytes=JOURNAL_BYTES)
        commit(directory.state, 1, {b"k": b"v"})
        merge(directory.state)
        self.assertEqual(self.deleted(), [])
        directory.close()
        self.assertEqual(self.held(), [])

    def test_limit(self):
        """Large files come first, and then new ones."""
        self.patch(open_files, "FILES_MAX", 3)
        self.patch(open_files, "LARGE_BYTES", 2)
        (self.path / "db").mkdir(parents=True)
        sizes = {
            "000001.ldb": 2,
            "999998.ldb": 1,
            "999999.ldb": 1,
            "1000000.log": 0,
            "63.values": 2,
        }
        for name, size in sizes.items():
            (self.path / "db" / name).write_bytes(bytes(size))
        files = HeldFiles(self.path / "db")
        self.addCleanup(files.close)
        files.update()
        self.assertEqual(self.held(), ["000001.ldb", "1000000.log", "999999.ldb"])
