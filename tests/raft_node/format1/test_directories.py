"""The conversion of directories that commit ef72481 has written: refusals and interruptions."""

import errno
import os
import shutil
import zlib
from contextlib import closing, contextmanager
from itertools import count
from pathlib import Path
from unittest.mock import DEFAULT, patch

from tests.raft_node.format1.conversion import JOURNAL_BYTES, ConversionTestCase, convert, records
from tests.releases.catalog import FORMAT_1
from tests.releases.fixture import files, unpack
from tests.selection import slow
from tests.support.disk import copy_live
from uring.raft_node.format1 import directories, reader, state
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.types import EntryKind
from uring.raft_node.store.directory import has_format_1, lock_directory, open_directory
from uring.raft_node.store.failures import DirectoryError
from uring.raft_node.store.leveldb_binding import plyvel


def entry_key(index):
    return b"\x02" + index.to_bytes(8)


class ConversionTests(ConversionTestCase):
    @slow
    def test_entries_that_were_not_applied(self):
        for name, fewest in (("stopped", 0), ("killed", 5), ("power-cut", 15)):
            path = self.unpack(name)
            self.assertGreaterEqual(len(self.end_of_log(path)[1]), fewest, name)
            before = files(path)
            convert(path)
            self.assertOriginalKept(path, before)
            self.assertWhole(path)

    def test_identity_is_kept(self):
        path = self.unpack("killed")
        with reader.opened(path, Path(self.mktemp())) as old:
            identity, last = old.identity, old.last_index
        convert(path)
        with closing(open_directory(path, 1)) as directory:
            self.assertEqual(directory.identity.cluster_id, identity.cluster_id)
            self.assertGreater(directory.identity.life, identity.life)
            self.assertEqual(directory.log.last_index(), last)

    def test_incomplete_last_write(self):
        """A kill can cut off an entry that was never acknowledged."""
        path = self.unpack("killed")
        last, _ = self.end_of_log(path)
        with self.database(path / "log") as db:
            db.put(entry_key(last + 1), seal(9, last + 1, EntryKind.NORMAL, b"x" * 50_000).record)
        (file,) = (path / "log").glob("*.log")
        os.truncate(file, 40_000)
        convert(path)
        self.assertWhole(path)

    @slow
    def test_interrupted_installation_of_a_snapshot(self):
        """Without ``state``, a complete ``state.new`` counts, and otherwise ``state.old``."""
        for name, other in (("state.new", "state.old"), ("state.old", "state.new")):
            path = self.unpack("stopped")
            (path / "state").rename(path / name)
            plyvel.DB(str(path / other), create_if_missing=True).close()
            before = files(path)
            convert(path)
            self.assertOriginalKept(path, before)
            self.assertWhole(path)

    def test_snapshot_that_the_log_does_not_know(self):
        path = self.unpack("member-3")
        with self.database(path / "state") as db:
            installed = db.get(b"\x00installed")[4:]
            self.assertNotEqual(installed, bytes(16))
            key = b"\x01applied"
            db.put(key, zlib.crc32(key + installed).to_bytes(4) + installed)
        with self.database(path / "log") as db:
            for key in list(db.iterator(start=b"\x01", include_value=False)):
                db.delete(key)
            db.put(entry_key(1), seal(1, 1, EntryKind.NORMAL, b"").record)
        self.assertEqual(self.end_of_log(path), (int.from_bytes(installed[:8]), []))

    @slow
    def test_unfinished_tables(self):
        """LevelDB gives their numbers to new files, which must not be the old ones."""
        path = self.unpack("killed")
        (log,) = (path / "log").glob("*.log")
        for number in range(int(log.stem) + 1, int(log.stem) + 5):
            if not (table := log.with_name(f"{number:06}.ldb")).exists():
                table.write_bytes(b"unfinished")
        before = files(path)
        convert(path)
        self.assertOriginalKept(path, before)

    def test_without_hard_links(self):
        path = self.unpack("killed")
        with patch("os.link", side_effect=PermissionError):
            convert(path)
        self.assertWhole(path)

    def test_check_changes_nothing(self):
        path = self.unpack("killed")
        before = files(path)
        directories.check(path, 1)
        self.assertIn("Its members are 1.", directories.recovery_warning(path, 1))
        self.assertEqual(files(path), before)


class RefusalTests(ConversionTestCase):
    def assertRefused(self, path, *texts, node_id=1):
        before = files(path)
        for attempt in (convert, directories.check):
            error = self.assertRaises(DirectoryError, attempt, path, node_id)
            for text in (str(path), *texts):
                self.assertIn(text, str(error))
            self.assertNotIn("\n", str(error))
            self.assertEqual(files(path), before)

    @slow
    def test_a_member_of_a_larger_cluster_is_told_to_recover(self):
        for node_id in (1, 2, 3):
            path = self.unpack(f"member-{node_id}")
            command = f"uring recover --id {node_id} --data-dir {path}"
            self.assertRefused(path, command, node_id=node_id)

    def test_member_that_is_only_in_the_log(self):
        path = self.unpack("killed")
        index = self.end_of_log(path)[0] + 1
        add_learner = b"\x01\x00\x00\x01\x03" + (2).to_bytes(8)
        with self.database(path / "log") as db:
            db.put(entry_key(index), seal(2, index, EntryKind.CONF_CHANGE_V2, add_learner).record)
        self.assertRefused(path, "has other members")

    def test_the_directory_of_another_node_is_rejected(self):
        self.assertRefused(self.unpack("stopped"), "belongs to node 1, not 2", node_id=2)

    def test_the_directory_of_a_running_node_is_rejected(self):
        path = self.unpack("stopped")
        with lock_directory(path):
            self.assertRefused(path, "in use by another process")

    def test_an_unknown_command_stops_the_conversion(self):
        path = self.unpack("killed")
        index = self.end_of_log(path)[0] + 1
        batch = b"\x95\x01\x01\x01\x00\x91\x91\xa1?"
        with self.database(path / "log") as db:
            db.put(entry_key(index), seal(2, index, EntryKind.NORMAL, batch).record)
        self.assertRefused(path, f"entry {index} cannot be converted", "stop it with SIGTERM")

    def test_a_missing_entry_stops_the_conversion(self):
        path = self.unpack("killed")
        index = self.end_of_log(path)[0] - 1
        with self.database(path / "log") as db:
            db.delete(entry_key(index))
        self.assertRefused(path, f"entry {index} is missing", "restore a backup")

    def test_a_missing_database_stops_the_conversion(self):
        for name in ("log", "state"):
            path = self.unpack("stopped")
            shutil.rmtree(path / name)
            self.assertTrue(has_format_1(path))
            self.assertRefused(path, f"{name} is missing")

    @slow
    def test_state_of_another_directory(self):
        path = self.unpack("stopped")
        shutil.rmtree(path / "state")
        (self.unpack("member-1") / "state").rename(path / "state")
        self.assertRefused(path, "different directories")

    @slow
    def test_damaged_files(self):
        """LevelDB itself would take the damaged length for the end of the log."""
        for pattern, offset in (("log/*.log", 5), ("log/*.log", 40), ("state/*.ldb", 100)):
            path = self.unpack("killed")
            file = max(path.glob(pattern), key=os.path.getsize)
            data = bytearray(file.read_bytes())
            data[offset] ^= 0x40
            file.write_bytes(data)
            self.assertRefused(path, "is damaged")

    def test_a_directory_with_both_formats_is_rejected(self):
        path = self.unpack("stopped")
        (path / "journal").touch()
        self.assertRefused(path, "and of the current format")

    @slow
    def test_files_of_an_earlier_conversion(self):
        path = self.unpack("stopped")
        unpack(FORMAT_1.cluster_sample, "killed", path / "format-1")
        self.assertRefused(path, "move format-1")

    def test_a_full_disk_stops_the_conversion(self):
        full = OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        with patch.object(state, "create_file", side_effect=full):
            self.assertRefused(self.unpack("killed"), "make room and start again")


CHANGES = ("mkdir", "rename", "link", "unlink", "rmdir", "fsync")


@contextmanager
def before_each_change(action):
    """Call ``action`` before each step that changes files, or makes them durable."""
    is_acting = False

    def observed(function):
        def call(*arguments, **options):
            nonlocal is_acting
            if not is_acting:
                is_acting = True
                action()
                is_acting = False
            return function(*arguments, **options)

        return call

    with patch.multiple(os, **{name: observed(getattr(os, name)) for name in CHANGES}):
        yield


class InterruptionTests(ConversionTestCase):
    def interrupted(self, path, run):
        """Return a copy of ``path`` for each step of ``run``, as a kill would leave it."""
        copies, numbers, folder = [], count(), Path(self.mktemp()).absolute()

        def copy():
            new = copy_live(path, folder / str(next(numbers)))
            if not copies or files(new) != files(copies[-1]):
                copies.append(new)

        with before_each_change(copy):
            run(path)
        self.assertFalse(has_format_1(copies.pop()))
        return copies

    def check_every_step(self, step):
        path = self.unpack("power-cut")
        before = files(path)
        copies = self.interrupted(path, convert)
        expected = records(path)
        self.assertGreater(len(copies), 20)
        for copy in copies[::step]:
            self.assertTrue(has_format_1(copy))
            if (copy / "log").is_dir():
                self.assertLessEqual(before.items(), files(copy).items())
            else:  # the old program would create an empty cluster without both
                self.assertTrue((copy / "log").exists() or (copy / "state").exists())
            directories.check(copy, 1)
            convert(copy)
            self.assertOriginalKept(copy, before)
            self.assertEqual(records(copy), expected)

    @slow
    def test_the_conversion_survives_an_interruption_at_every_eighth_step(self):
        self.check_every_step(8)

    @slow
    def test_the_conversion_survives_an_interruption_at_every_step(self):
        self.check_every_step(1)

    @slow
    def test_every_step_of_a_recovery(self):
        """The directory is either the old one, or the new cluster; never something in between."""
        new_id = b"n" * 16

        def recover(path):
            def found(directory, address):
                directory.set_cluster_id(new_id, replace=True)

            directories.recover(path, 2, None, found)

        self.patch(directories, "JOURNAL_BYTES", JOURNAL_BYTES)
        path = self.unpack("member-2")
        before = files(path)
        copies = self.interrupted(path, recover)
        expected = records(path, 2)
        for copy in copies:
            if (copy / "log").is_dir():
                self.assertRaises(DirectoryError, convert, copy, 2)
            recover(copy)
            self.assertOriginalKept(copy, before)
            self.assertEqual(records(copy, 2), expected)
            with closing(open_directory(copy, 2)) as directory:
                self.assertEqual(directory.identity.cluster_id, new_id)

    def test_old_program_goes_on(self):
        """The remains of an attempt are not used, because the old program may have run since."""
        path = self.unpack("power-cut")
        with patch.multiple(directories, _decide=DEFAULT, _complete=DEFAULT, shutil=DEFAULT):
            convert(path)
        self.assertTrue((path / "converting" / "new" / "journal").exists())
        with self.database(path / "state") as db:
            db.put(b"\x02klater", (1).to_bytes(8) * 2)
        convert(path)
        self.assertIn(b"klater", records(path))
