"""Backups: whole or refused, of one moment, and what becomes of them."""

import io
import os
from pathlib import Path
from typing import Any

from hypothesis import given, settings
from hypothesis import strategies as st
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import property_test, slow
from tests.support.commands import get, put, value, values
from tests.support.disk import JOURNAL_BYTES
from tests.support.node_harness import NodeHarness, make_harness
from tests.support.properties import examples
from uring.core.keyspace.commands import DeleteRange
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.keyspace.state_machine import StateMachine
from uring.errors import Unavailable, UringError
from uring.raft_node.backup import backup_file, streaming
from uring.raft_node.backup.backup_file import BackupDamaged, BackupReader
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.store.directory import open_directory
from uring.server.recovery import restore


class BackupTestCase(SynchronousTestCase):
    def setUp(self) -> None:
        self.harness: NodeHarness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()

    def put(self, count: int, value: str = "x" * 1000) -> None:
        for number in range(count):
            self.harness.submit(put(f"k{number}", value))
        self.harness.settle()

    def piece(self, source: streaming.Backup) -> bytes | UringError:
        pieces: list[Any] = []
        source.next(pieces.append)
        self.harness.background.run_all()
        (found,) = pieces
        assert isinstance(found, bytes | UringError)
        return found

    def whole(self, source: streaming.Backup) -> bytes:
        found = b""
        while piece := self.piece(source):
            assert isinstance(piece, bytes)
            found += piece
        return found

    def file(self, data: bytes) -> Path:
        path = Path(self.mktemp())
        path.write_bytes(data)
        return path


class TakingTests(BackupTestCase):
    def test_of_one_moment(self) -> None:
        """A backup lacks the writes that happen while it is read."""
        self.put(600)
        source = self.harness.node.engine.begin_backup()
        self.piece(source)
        self.put(600, "later")
        data = self.whole(self.harness.node.engine.begin_backup())
        self.assertGreater(len(data), 0)
        reader = BackupReader(io.BytesIO(backup_file.MAGIC + b"" + data[len(backup_file.MAGIC) :]))
        self.assertEqual(reader.manifest.revision, 1201)
        rest = self.whole(source)
        self.assertNotIn(b"later", rest)
        self.assertGreater(rest.count(b"x" * 1000), 500)
        self.assertEqual(self.harness.node.backups.running, [])

    def test_size(self) -> None:
        """etcdctl accepts only files with a checksum after a multiple of 512 bytes."""
        for count in (0, 1, 5):
            self.put(count, "x" * 7)
            data = self.whole(self.harness.node.engine.begin_backup())
            self.assertEqual(len(data) % 512, 32)

    @slow
    def test_bounded(self) -> None:
        """So many at a time, and a receiver that takes nothing is given up."""
        gone: list[int] = []
        for number in range(streaming.BACKUPS_MAX):
            source = self.harness.node.engine.begin_backup()
            source.on_abort = lambda number=number: gone.append(number)  # type: ignore[misc]
        self.assertRaises(Unavailable, self.harness.node.engine.begin_backup)
        self.harness.pass_time(streaming.PATIENCE_SECONDS + 1)
        self.assertEqual((gone, self.harness.node.backups.running), ([0, 1], []))
        self.harness.node.engine.begin_backup()

    def test_closed_while_reading(self) -> None:
        """A client may hang up while a chunk is being read."""
        self.put(3)
        source = self.harness.node.engine.begin_backup()
        self.piece(source)
        pieces: list[Any] = []
        source.next(pieces.append)
        source.close()
        self.harness.background.run_all()
        self.assertEqual(self.harness.node.backups.running, [])
        self.assertEqual(self.harness.stopped, [])


class RestoringTests(BackupTestCase):
    def restored(self, data: bytes) -> Path:
        path = Path(self.mktemp())
        restore.restore_file(self.file(data), path, 7, "127.0.0.1:9999")
        return path

    @slow
    def test_new_cluster(self) -> None:
        """A restored cluster has the keys, a new ID, one member, and higher revisions."""
        self.put(600)
        path = self.restored(self.whole(self.harness.node.engine.begin_backup()))
        directory = open_directory(path, 7, journal_bytes=JOURNAL_BYTES)
        self.addCleanup(directory.close)
        machine = StateMachine()
        self.assertEqual(value(machine.query(directory.state, get("k599"))), "x" * 1000)
        self.assertEqual(directory.state.conf_state.voters, (7,))
        self.assertTrue(directory.state.member_addresses[7].startswith("127.0.0.1:9999 "))
        self.assertNotEqual(
            directory.identity.cluster_id, self.harness.directory.identity.cluster_id
        )
        self.assertGreater(machine.revision(directory.state), 601 + 2**32)

    @slow
    def test_large_deletion(self) -> None:
        """All changes of a transaction are in one block, however large that is."""
        for number in range(6):
            self.harness.submit(put(f"k{number}", "x" * 900_000))
            self.harness.settle()
        self.harness.submit(DeleteRange(CLIENT, after(CLIENT)))
        self.harness.settle()
        self.restored(self.whole(self.harness.node.engine.begin_backup()))

    @slow
    def test_runs(self) -> None:
        """A node runs on it, and takes writes."""
        self.put(3)
        path = self.restored(self.whole(self.harness.node.engine.begin_backup()))
        harness = make_harness(str(path), bootstrap=False, node_id=7)
        self.addCleanup(harness.close)
        harness.settle()
        answers = harness.submit(put("new", "1"))
        harness.settle()
        self.assertEqual(len(answers), 1)
        self.assertEqual(values(harness.query(get("k1"), stale=True)), ["x" * 1000])
        self.assertEqual(harness.stopped, [])

    @slow
    def test_not_over_another(self) -> None:
        """An existing directory is left alone."""
        data = self.whole(self.harness.node.engine.begin_backup())
        path = self.restored(data)
        with self.assertRaisesRegex(ValueError, "new directory"):
            restore.restore_file(self.file(data), path, 7, "127.0.0.1:9999")

    @slow
    def test_onto_a_volume(self) -> None:
        """The directory itself stays, as a mount point must, also if the restore fails."""
        data, volume = self.whole(self.harness.node.engine.begin_backup()), Path(self.mktemp())
        (volume / "lost+found").mkdir(parents=True)
        if os.geteuid() == 0:
            os.chown(volume, 10001, 10001)
        before = volume.stat()
        self.assertRaises(ValueError, restore.restore_file, self.file(data[:-9]), volume, 7, "h:1")
        self.assertEqual(os.listdir(volume), ["lost+found"])
        restore.restore_file(self.file(data), volume, 7, "h:1")
        self.assertEqual(volume.stat().st_ino, before.st_ino)
        self.assertEqual((volume / "journal").stat().st_uid, before.st_uid)

    @slow
    @property_test
    def test_damaged(self) -> None:
        """A backup that is cut off or altered anywhere is refused, and nothing is left behind."""
        self.put(20)
        data = self.whole(self.harness.node.engine.begin_backup())

        @settings(max_examples=examples(60))
        @given(st.integers(0, len(data) - 1), st.integers(1, 255), st.booleans())
        def refused(place: int, change: int, cut: bool) -> None:
            altered = bytearray(data[:place] if cut else data)
            if not cut:
                altered[place] ^= change
            file, path = self.file(bytes(altered)), Path(self.mktemp())
            self.assertRaises(BackupDamaged, restore.check, file)
            self.assertRaises(ValueError, restore.restore_file, file, path, 7, "h:1")
            self.assertFalse(path.exists())

        refused()
        self.assertRaises(BackupDamaged, restore.check, self.file(data + b"x"))

    def test_wrong_address(self) -> None:
        """The address of the new node is checked before anything is created."""
        file, path = (
            self.file(self.whole(self.harness.node.engine.begin_backup())),
            Path(self.mktemp()),
        )
        self.assertEqual(restore.check(file).cluster_version, VERSION)
        self.assertRaises(ValueError, restore.restore_file, file, path, 7, "x")
        self.assertFalse(path.exists())
