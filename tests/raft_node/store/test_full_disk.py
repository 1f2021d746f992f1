"""A disk that becomes full in the middle of any file: the store fails, and loses nothing synced."""

import contextlib
import re
import shutil
import subprocess
from itertools import count, product
from mmap import PAGESIZE

from twisted.trial.unittest import SkipTest

from tests.raft_node.store.base import DirectoryTestCase, commit, run, sync, write
from tests.selection import slow
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.failures import StoreFailed

KIB = 1024


class FullDiskTests(DirectoryTestCase):
    def mount(self) -> None:
        """Mount a disk of 5 MiB for the data directory."""
        self.path.mkdir()
        command = ["mount", "-t", "tmpfs", "-o", "size=5m", "none", str(self.path)]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode:
            raise SkipTest(f"cannot mount here: {done.stderr.strip()}")
        self.addCleanup(subprocess.run, ["umount", "-l", str(self.path)], check=False)

    def fill(self, directory: DataDirectory, interval: int) -> tuple[int, int, str]:
        """Write until the disk is full, and sync the state after ``interval`` entries.

        Return the last index in the log and in the synced state, and the message.
        """
        log, state = directory.log, directory.state
        with self.assertRaises(StoreFailed) as caught:
            while True:
                index = log.last_index() + 1
                write(log, run(index, index))
                transaction = state.begin()
                transaction.put(b"%d" % (index % 40), b"%d " % index * 1000)
                transaction.append(b"c%05d" % index, b"%d " % index * 500)
                transaction.commit(index, 1)
                state.write_all()
                if index % interval == 0:
                    sync(state)
        return log.last_index(), state.synced_index, str(caught.exception)

    def test_unfinished_snapshot(self) -> None:
        """A node starts although an unfinished snapshot and other files have filled its disk."""
        self.mount()
        self.open(journal_bytes=256 * KIB).close()
        (self.path / "db.new").mkdir()
        (self.path / "db.new" / "000005.ldb").write_bytes(bytes(1000 * KIB))
        with self.assertRaises(OSError), (self.path / "filler").open("wb", buffering=0) as file:
            while True:
                file.write(bytes(KIB))
        self.assertEqual(self.open().log.last_index(), 0)

    @slow
    def test_every_page_of_a_flush(self) -> None:
        """A flush fails in LevelDB's log, table and MANIFEST, as more and more pages are free."""
        self.mount()
        disk, messages = self.path, []
        # The MANIFEST has the first and the last key of each table, so its record needs a new page.
        old, new = ({bytes(PAGESIZE): v, b"\xff" * PAGESIZE: v} for v in (b"old", b"new"))
        for pages in count():
            self.path = disk / "node"
            directory = self.open(journal_bytes=256 * KIB)
            write(directory.log, run(1, 2))
            commit(directory.state, 1, old)
            (disk / "filler").write_bytes(bytes(shutil.disk_usage(disk).free - pages * PAGESIZE))
            is_flushed = False
            try:
                commit(directory.state, 2, new)
                is_flushed = True
            except StoreFailed as problem:
                messages.append(str(problem))
            directory.close()
            (disk / "filler").unlink()
            again = self.open()
            self.assertEqual(again.log.entries(2, 3, KIB), run(2, 2))
            found = again.state.applied_index, dict(again.state.iterate(b""))
            if is_flushed:
                self.assertTrue(found == (2, new), "a failed flush was not reported")
                break
            self.assertIn(found, [(1, old), (2, new)])
            again.close()
            shutil.rmtree(self.path)
        for name in (r"\.log", r"\.ldb", r"MANIFEST-\d+"):
            self.assertRegex("\n".join(messages), f"{name}: No space left on device")

    @slow
    def test_every_file(self) -> None:
        """After space was freed, the log is complete, and the state is as it was at some index."""
        found = set()
        for size, interval in product(range(1000, 4600, 200), (3, 55)):
            self.path = self.base / f"{size}-{interval}"
            self.mount()
            directory = self.open(journal_bytes=256 * KIB)
            (self.path / "filler").write_bytes(bytes(size * KIB))
            last, synced, message = self.fill(directory, interval)
            self.assertIn("No space left on device", message)
            found.add(re.sub(r".*/[0-9]*", "", message.partition(": No space")[0]))
            with contextlib.suppress(StoreFailed):
                directory.close()
            (self.path / "filler").unlink()
            again = self.open()
            applied = again.state.applied_index
            self.assertEqual(again.log.last_index(), last)
            self.assertTrue(synced <= applied <= last, (synced, applied, last))
            for index in range(max(1, applied - 39), applied + 1):
                self.assertEqual(again.state.get(b"%d" % (index % 40)), b"%d " % index * 1000)
            history = [b"%d " % index * 500 for index in range(1, applied + 1)]
            self.assertEqual([value for _, value in again.state.iterate(b"c")], history)
            again.close()
        self.assertGreater(len(found), 2, found)
