"""Tests of uring.raft_node.store.state: transactions, restarts, durability, snapshots."""

import contextlib
import re
import shutil
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from tests.raft_node.store.base import (
    DirectoryTestCase,
    commit,
    gather,
    merge,
    run,
    sync,
    transfer,
    write,
)
from tests.selection import slow
from uring.raft_node.raft.types import ConfState, HardState, SnapshotMeta
from uring.raft_node.store import database as database_module
from uring.raft_node.store import leveldb
from uring.raft_node.store import state as state_module
from uring.raft_node.store.directory import DataDirectory, open_directory
from uring.raft_node.store.failures import DirectoryError
from uring.raft_node.store.records import CHECKPOINT, Checkpoint, load
from uring.raft_node.store.snapshots import (
    SnapshotRejected,
    SnapshotWriter,
)

CONF = ConfState((1, 2, 3), (4,), (1, 2), (3,), True)


class TransactionTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.state = self.open().state

    def test_sees_its_own_writes(self) -> None:
        """A transaction reads what it wrote; others do not before its commit."""
        commit(self.state, 1, {b"a": b"1", b"b": b"2", b"d": b"4"})
        transaction = self.state.begin()
        transaction.put(b"c", b"3")
        transaction.put(b"a", b"9")
        transaction.delete(b"b")
        self.assertEqual(transaction.get(b"a"), b"9")
        self.assertIsNone(transaction.get(b"b"))
        self.assertEqual(transaction.get(b"d"), b"4")
        expected = [(b"a", b"9"), (b"c", b"3"), (b"d", b"4")]
        self.assertEqual(list(transaction.iterate(b"")), expected)
        self.assertEqual(self.state.get(b"a"), b"1")
        transaction.commit(2, 1)
        self.assertEqual(list(self.state.iterate(b"")), expected)

    def test_fetched_before_written(self) -> None:
        """Keys that were read together have the values that were written since."""
        commit(self.state, 1, {b"a": b"1", b"b": b"2"})
        transaction = self.state.begin()
        transaction.get_all([b"a", b"b", b"c"])
        transaction.put(b"a", b"9")
        transaction.delete(b"b")
        with mock.patch.object(database_module, "read", side_effect=AssertionError):
            self.assertEqual(
                [transaction.get(key) for key in (b"a", b"b", b"c")], [b"9", None, None]
            )
            self.assertEqual(transaction.get_all([b"a", b"b"]), {b"a": b"9", b"b": None})

    def test_iterate_prefix(self) -> None:
        """Only keys with the prefix come, ascending, whatever their bytes and number."""
        values = {b"p" + i.to_bytes(2, "big"): b"%d" % i for i in range(600)}
        commit(self.state, 1, {**values, b"o": b"", b"q": b"", b"\xff\xff": b"", b"\xff": b""})
        self.assertEqual(list(self.state.iterate(b"p")), sorted(values.items()))
        self.assertEqual([k for k, _ in self.state.iterate(b"\xff")], [b"\xff", b"\xff\xff"])
        transaction = self.state.begin()
        for key, _ in transaction.iterate(b"p"):
            transaction.delete(key)
        self.assertEqual(list(transaction.iterate(b"p")), [])

    def test_index_never_falls(self) -> None:
        """A batch that was applied before is refused."""
        commit(self.state, 5)
        self.assertRaises(ValueError, commit, self.state, 4)
        self.assertEqual(self.state.applied_index, 5)


class RestartTests(DirectoryTestCase):
    def test_membership(self) -> None:
        """Membership, addresses and applied index are written with what they describe."""
        directory = self.open()
        write(directory.log, run(1, 3, term=2))
        transaction = directory.state.begin()
        transaction.conf_state = CONF
        transaction.addresses = {2: "höst:1", 1: "[::1]:2"}
        transaction.put(b"k", b"v")
        transaction.commit(3, 2)
        sync(directory.state)
        again = self.open(self.crash())
        self.assertEqual(again.state.snapshot_meta, SnapshotMeta(3, 2, CONF))
        self.assertEqual(again.state.member_addresses, {2: "höst:1", 1: "[::1]:2"})
        self.assertEqual(again.state.get(b"k"), b"v")
        self.assertEqual(again.log.initial_state()[1], CONF)

    def test_synced_index(self) -> None:
        """The synced index covers what was committed when the sync began, no more."""
        directory = self.open()
        state = directory.state
        write(directory.log, run(1, 9))
        gather(state, 4)
        job = state.sync()
        gather(state, 6)
        job.write()
        self.assertEqual(state.synced_index, 0)
        job.done()
        self.assertEqual(state.synced_index, 4)
        self.assertEqual(self.open(self.crash()).state.synced_index, 4)

    def test_sync_overtaken_by_snapshot(self) -> None:
        """A sync of the state before a snapshot changes neither the state nor the log after it."""
        directory = self.open()
        write(directory.log, run(1, 9))
        gather(directory.state, 4)
        job = directory.state.sync()
        directory.state._installations += 1
        job.write()
        job.done()
        self.assertEqual(directory.state.synced_index, 0)
        self.assertEqual(load(directory.state.db, CHECKPOINT, Checkpoint), Checkpoint())

    def test_one_sync_at_a_time(self) -> None:
        """A directory that is closed while a flush is under way does not begin another one."""
        directory = self.open()
        write(directory.log, run(1, 9))
        gather(directory.state, 4)
        directory.state.sync()
        self.assertRaises(RuntimeError, directory.state.sync)
        gather(directory.state, 6)
        directory.close()
        again = self.open()
        self.assertEqual((again.state.applied_index, again.log.last_index()), (0, 9))


class MergeTests(DirectoryTestCase):
    @slow
    def test_free_space(self) -> None:
        """LevelDB writes only a part of the state again before it deletes the old tables."""
        self.patch(leveldb, "disk_usage", lambda path: SimpleNamespace(total=1 << 30))
        directory = self.open()
        write(directory.log, run(1, 2))
        commit(directory.state, 1, {b"%02d" % number: bytes(1 << 20) for number in range(50)})
        merge(directory.state)
        log = self.path / "db" / "LOG"
        before = len(log.read_text())
        commit(directory.state, 2, {b"%02d" % number: None for number in range(0, 50, 5)})
        merge(directory.state)
        sizes = re.findall(r"Compacted .* => (\d+) bytes", log.read_text()[before:])
        self.assertLess(max(map(int, sizes)), 25 << 20)
        self.assertLess(directory.state.database.size(), 42 << 20)

    def test_tables_grow_with_the_disk(self):
        sizes = []
        for total in 10**8, 10**10, 10**12:
            self.patch(
                leveldb, "disk_usage", lambda path, total=total: SimpleNamespace(total=total)
            )
            sizes.append(leveldb.table_bytes(self.base))
        self.assertEqual(sizes, [2 << 20, 10**7, 32 << 20])


class SnapshotTests(DirectoryTestCase):
    """A snapshot of one directory, at index 20, goes to another with a log of its own."""

    def setUp(self) -> None:
        super().setUp()
        self.source = self.open(self.base / "source")
        self.values = {b"key %03d" % i: b"value %d" % i for i in range(100)}
        transaction = self.source.state.begin()
        for key, value in self.values.items():
            transaction.put(key, value)
        transaction.conf_state = CONF
        transaction.commit(20, 3)
        self.directory = self.open()
        write(self.directory.log, run(1, 8), HardState(2, 1, 5))
        commit(self.directory.state, 5, {b"old": b"value"})

    def receive(self) -> SnapshotWriter:
        """Return a finished writer."""
        reader = self.source.state.snapshot_reader()
        writer = self.directory.state.snapshot_writer()
        writer.finish(transfer(reader, writer), reader.meta)
        reader.close()
        return writer

    def complete(self) -> None:
        """Receive a snapshot that is ready to replace the database."""
        writer, directory = self.receive(), self.directory
        checkpoint = directory.log.checkpoint_after(SnapshotMeta(*writer.place))
        writer.complete(directory.identity, checkpoint)

    def assert_new(self, directory: DataDirectory) -> None:
        self.assertEqual(dict(directory.state.iterate(b"")), self.values)
        self.assertEqual(directory.state.snapshot_meta, SnapshotMeta(20, 3, CONF))
        self.assertEqual((directory.log.first_index(), directory.log.last_index()), (21, 20))
        self.assertEqual(directory.log.hard_state, HardState(3, 0, 20))

    def assert_old(self, directory: DataDirectory) -> None:
        self.assertEqual(dict(directory.state.iterate(b"")), {b"old": b"value"})
        self.assertEqual(directory.state.applied_index, 5)
        self.assertEqual(directory.log.last_index(), 8)

    def test_round_trip(self) -> None:
        """The state installed is the one read, in place and after a restart."""
        state = self.directory.state
        stale = state.begin()
        job = self.directory.install(self.receive())
        job.write()
        job.done()
        self.assertRaises(RuntimeError, stale.commit, 21, 3)
        self.assert_new(self.directory)
        self.assertEqual(state.synced_index, 20)
        self.assertEqual(sorted(p.name for p in self.path.iterdir()), ["LOCK", "db", "journal"])
        self.assert_new(self.open(self.crash()))

    def test_closed_during_an_installation(self) -> None:
        """A node that stops before the log was replaced, too, starts with the new state."""
        self.directory.install(self.receive()).write()
        self.directory.close()
        self.assert_new(self.open())

    def test_rest_of_what_another_reader_began(self) -> None:
        """A new reader goes on where another one was, and sums up the whole all the same."""
        first, second = (self.source.state.snapshot_reader() for _ in range(2))
        self.addCleanup(first.close)
        self.addCleanup(second.close)
        _, position = first.read(b"", 900)
        assert position is not None
        second.read(b"", 100)
        expected, _ = first.read(position, 1 << 20)
        self.assertEqual(second.read(position, 1 << 20), (expected, None))
        self.assertEqual(second.summary(), first.summary())

    def test_same_whatever_comes_later(self) -> None:
        """A reader shows the state of its beginning, resumes where it is asked to, and sums up."""
        reader = self.source.state.snapshot_reader()
        self.addCleanup(reader.close)
        self.assertRaises(ValueError, reader.summary)
        first, position = reader.read(b"", 500)
        commit(self.source.state, 21, {b"key 050": b"changed"}, term=3)
        assert position is not None
        again, _ = reader.read(b"", 500)
        self.assertEqual(first, again)
        self.assertRaises(ValueError, reader.read, b"\xff", 500)
        rest, end = reader.read(position, 1 << 20)
        self.assertIsNone(end)
        self.assertIn(b"value 50", rest)
        summary = reader.summary()
        self.assertEqual((summary.count, summary.length), (101, len(first) + len(rest)))
        self.assertEqual(reader.read(b"", 1 << 20)[0], first + rest)
        self.assertEqual(reader.summary(), summary)

    def test_wrong_chunks(self) -> None:
        """Chunks that are cut, repeated or changed never become the state."""
        reader = self.source.state.snapshot_reader()
        self.addCleanup(reader.close)
        chunk, _ = reader.read(b"", 1 << 20)
        state = self.directory.state
        writer = state.snapshot_writer()
        self.assertRaises(SnapshotRejected, writer.write, chunk[:-1])
        for wrong in (chunk.replace(b"value 7", b"value 8"), chunk[: -len(chunk) // 2]):
            writer = state.snapshot_writer()
            with contextlib.suppress(SnapshotRejected):
                writer.write(wrong)
            self.assertRaises(SnapshotRejected, writer.finish, reader.summary(), reader.meta)
            self.assertRaises(ValueError, self.directory.install, writer)
        writer = state.snapshot_writer()
        writer.write(chunk)
        self.assertRaises(SnapshotRejected, writer.write, chunk)
        writer.abort()
        self.assert_old(self.directory)

    def test_of_another_index(self) -> None:
        """A snapshot that is not of the index the core was told of is refused."""
        reader = self.source.state.snapshot_reader()
        self.addCleanup(reader.close)
        writer = self.directory.state.snapshot_writer()
        summary = transfer(reader, writer)
        self.assertRaises(SnapshotRejected, writer.finish, summary, SnapshotMeta(19, 3, CONF))
        self.assert_old(self.directory)

    def test_older_than_the_state(self) -> None:
        """A snapshot that the state has passed meanwhile is not installed."""
        writer = self.receive()
        commit(self.directory.state, 21)
        self.assertRaises(ValueError, self.directory.install, writer)

    def test_reader_ends_with_its_state(self) -> None:
        """A reader of a state that was replaced raises instead of mixing the two."""
        reader = self.directory.state.snapshot_reader()
        self.directory.install(self.receive()).write()
        self.assertRaises(RuntimeError, reader.read, b"", 100)
        reader.close()

    @slow
    def test_crash_while_receiving(self) -> None:
        """A snapshot that is not complete is dropped at the next opening."""
        reader = self.source.state.snapshot_reader()
        self.addCleanup(reader.close)
        writer = self.directory.state.snapshot_writer()
        writer.write(reader.read(b"", 300)[0])
        self.assertTrue((self.path / "db.new").exists())
        crashed = self.crash()
        self.assert_old(self.open(crashed))
        self.assertFalse((crashed / "db.new").exists())
        writer.abort()

    @slow
    def test_crash_before_the_swap(self) -> None:
        """A snapshot is dropped if the process ends before the first rename."""
        self.receive()
        self.assert_old(self.open(self.crash()))
        self.complete()
        self.assert_old(self.open(self.crash("complete")))

    def test_crash_between_the_renames(self) -> None:
        """With the old state moved away and the new one complete, the new one counts."""
        self.complete()
        crashed = self.crash()
        (crashed / "db").rename(crashed / "db.old")
        self.assert_new(self.open(crashed))
        self.assertFalse((crashed / "db.old").exists())

    def test_crash_after_the_swap(self) -> None:
        """After the swap, the log begins after the snapshot."""
        writer = self.receive()
        with mock.patch.object(state_module, "remove_leftovers"):
            self.directory.install(writer).write()
        crashed = self.crash()
        self.assertTrue((crashed / "db.old").exists())
        directory = open_directory(crashed, 1)
        self.assert_new(directory)
        directory.close()
        self.assert_new(self.open(crashed))

    def test_new_is_damaged(self) -> None:
        """Between the renames, a damaged new state leaves the old one."""
        self.complete()
        crashed = self.crash()
        (crashed / "db").rename(crashed / "db.old")
        (crashed / "db.new" / "CURRENT").unlink()
        self.assert_old(self.open(crashed))

    @slow
    def test_foreign_state(self) -> None:
        """The state of another directory is refused."""
        crashed = self.crash()
        shutil.rmtree(crashed / "db")
        shutil.copytree(self.base / "source" / "db", crashed / "db")
        self.assert_refused(crashed)

    def test_no_state(self) -> None:
        """A directory without its state is refused, and none is made up."""
        crashed = self.crash()
        shutil.rmtree(crashed / "db")
        self.assert_refused(crashed)
        self.assertFalse((crashed / "db").exists())

    def assert_refused(self, path: Path) -> None:
        self.assertIn("is damaged", str(self.assertRaises(DirectoryError, open_directory, path, 1)))


class InstallFailureTests(DirectoryTestCase):
    def test_unfinished(self) -> None:
        """A snapshot that was not finished cannot be installed."""
        directory = self.open()
        writer = directory.state.snapshot_writer()
        self.assertRaises(ValueError, directory.install, writer)
