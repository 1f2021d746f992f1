"""Power cuts with a real LevelDB: a directory opens again, and has all synced data."""

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from random import Random

from tests.raft_node.store.base import DirectoryTestCase, commit, gather, run, sync, write
from tests.selection import slow
from tests.support.leveldb_logs import lose_pages
from uring.raft_node.store import leveldb
from uring.raft_node.store.directory import DataDirectory
from uring.raft_node.store.leveldb import flush
from uring.raft_node.store.manifest import SECTOR

WRITER = """
import sys
from tests.raft_node.store.base import gather, run, write
from uring.raft_node.store import leveldb
from uring.raft_node.store.directory import open_directory
leveldb.WRITE_BUFFER = 100_000
directory = open_directory(sys.argv[1], 1)
write(directory.log, run(1, 20_000))
for index in range(1, 20_001):
    gather(directory.state, index, {b"%d" % (index % 50): b"%d " % index * 50})
    directory.state.write_all()
    if index % 1000 == 0:
        print(index, flush=True)
"""
"""Each entry sets one of 50 keys to its index, and LevelDB's memtable is small."""


class StateTests(DirectoryTestCase):
    @slow
    def test_unsynced(self) -> None:
        """The state is as it was flushed last, whatever is left of LevelDB's write-ahead log."""
        directory = self.open()
        write(directory.log, run(1, 60))
        commit(directory.state, 10, {b"old": b"1"})
        for index in range(11, 61):
            gather(directory.state, index, {b"old": None, b"k%d" % index: b"v" * 700})
            directory.state.write_all()
        random = Random(1)
        for number in range(20):
            copy = self.crash(f"cut {number}")
            (log,) = (copy / "db").glob("*.log")
            lost = [random.random() * 2 > number / 10 for _ in range(20)]
            log.write_bytes(lose_pages(log.read_bytes(), 0, iter(lost).__next__))
            again = self.open(copy)
            self.assertEqual((again.state.applied_index, again.log.last_index()), (10, 60))
            self.assertEqual(dict(again.state.iterate(b"")), {b"old": b"1"})
            again.close()

    @slow
    def test_prefix(self) -> None:
        """Whenever LevelDB flushes by itself, a killed process leaves a state that once was."""
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        found = set()
        for lines in range(1, 6):
            path = self.base / str(lines)
            command = [sys.executable, "-c", WRITER, str(path)]
            with subprocess.Popen(command, stdout=subprocess.PIPE, env=environment) as process:
                assert process.stdout is not None
                for _ in range(lines):
                    process.stdout.readline()
                process.kill()
            state = self.open(path).state
            applied = state.applied_index
            newest = {
                b"%d" % (at % 50): b"%d " % at for at in range(max(1, applied - 49), applied + 1)
            }
            values = {key: value[: value.index(b" ") + 1] for key, value in state.iterate(b"")}
            self.assertEqual(values, newest)
            found.add(applied)
        self.assertGreater(len(found), 1, found)


class ManifestTests(DirectoryTestCase):
    @slow
    def test_last_record(self) -> None:
        """A record of the MANIFEST that was not synced is cut off: LevelDB needs no table of it."""
        directory = self.open()
        write(directory.log, run(1, 10))
        commit(directory.state, 5, {b"k": b"1"})
        gather(directory.state, 7, {b"k": b"2", b"long" * 500: b""})  # the MANIFEST names it
        directory.state.write_all()
        (manifest,) = (self.path / "db").glob("MANIFEST-*")
        before, synced = self.crash("before"), manifest.stat().st_size
        flush(directory.state.db)
        for torn in self._cuts(manifest.read_bytes(), synced):
            copy = self.base / "copy"
            shutil.rmtree(copy, ignore_errors=True)
            shutil.copytree(before, copy)
            (copy / manifest.relative_to(self.path)).write_bytes(torn)
            again = self.open(copy)
            self.assertEqual(again.log.last_index(), 10)
            self.assertEqual((again.state.applied_index, again.state.get(b"k")), (5, b"1"))
            again.close()

    def _cuts(self, content: bytes, synced: int) -> Iterator[bytes]:
        random = Random(1)
        for end in range(synced, len(content), 23):
            yield content[:end]
        for _ in range(20):
            torn = lose_pages(content, synced, lambda: random.random() < 0.5, SECTOR)
            if torn != content:
                yield torn


class NamesTests(DirectoryTestCase):
    """LevelDB does not sync the name of its new MANIFEST, so the old one may come back."""

    def setUp(self) -> None:
        super().setUp()
        self.durable: dict[Path, Path] = {}
        """By directory of a database, a copy of it as it was when it was synced last.  Nothing in
        the write-ahead logs that it had then was synced."""
        self.patch(leveldb, "sync_directory", self.sync)

    def sync(self, path: Path) -> None:
        self.durable[path] = self.base / f"durable {len(self.durable)}"
        shutil.rmtree(self.durable[path], ignore_errors=True)
        shutil.copytree(path, self.durable[path])
        for log in self.durable[path].glob("*.log"):
            log.write_bytes(b"")

    def reopened(self, killed: Path) -> tuple[DataDirectory, DataDirectory]:
        """Open a directory, cut the power, and open it again; return both."""
        self.durable.clear()
        first = self.open(killed)
        after = self.base / "after"
        after.mkdir()
        shutil.copy(killed / "journal", after)
        shutil.copytree(self.durable[killed / "db"], after / "db")
        return first, self.open(after)

    def test_killed_opened_and_cut(self) -> None:
        """After kill -9, an opening, and a power cut, there is all that the opening found."""
        directory = self.open()
        write(directory.log, run(1, 20))
        gather(directory.state, 10, {b"k": b"1"})
        sync(directory.state, 5, 5)
        write(directory.log, run(21, 30))
        gather(directory.state, 12, {b"k": b"2"})
        directory.state.write_all()
        for again in self.reopened(self.crash()):
            self.assertEqual(again.log.entries(6, 31, 1 << 20), run(6, 30))
            self.assertEqual((again.state.applied_index, again.state.get(b"k")), (10, b"1"))
