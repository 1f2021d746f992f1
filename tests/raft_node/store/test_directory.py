"""Tests of uring.raft_node.store.directory: creation, identity, and every reason to refuse."""

import errno
import os
import shutil
import subprocess
import sys
import types
from collections.abc import Callable
from pathlib import Path
from unittest import mock

from attrs import evolve

from tests.raft_node.store.base import DirectoryTestCase, commit, merge, run, write
from tests.selection import slow
from uring.raft_node.store import directory as directory_module
from uring.raft_node.store.directory import open_directory
from uring.raft_node.store.failures import DirectoryError
from uring.raft_node.store.file_permissions import is_exposed
from uring.raft_node.store.journal import PAGE
from uring.raft_node.store.leveldb import flush
from uring.raft_node.store.leveldb_binding import plyvel
from uring.raft_node.store.records import FORMAT, encode

FILES = ["LOCK", "db", "journal"]
OPEN = (
    "import sys; from uring.raft_node.store.directory import open_directory; "
    "open_directory(sys.argv[1], 1)"
)


class CrashNow(BaseException):
    """The process ends here."""


class DocumentTests(DirectoryTestCase):
    @slow
    def test_stopped_node(self) -> None:
        """The program in docs/internals/disk.md reads the whole database of a stopped node."""
        directory = self.open(self.base / "raft-leveldb-1")
        write(directory.log, run(1, 12))
        commit(directory.state, 10, {b"kgreeting": b"hello"})
        write(directory.log, run(13, 14))
        directory.close()
        text = (Path(__file__).parents[3] / "docs/internals/disk.md").read_text()
        program = text.split("```python\n")[1].split("```")[0]
        command = [sys.executable, "-c", program]
        found = subprocess.run(command, capture_output=True, text=True, cwd=self.base, check=True)
        self.assertEqual(found.stdout, "the log ends at 14\nb'greeting' b'hello'\n")


class PermissionTests(DirectoryTestCase):
    def setUp(self) -> None:
        super().setUp()
        self.addCleanup(os.umask, os.umask(0o022))
        self.data = self.base / "volume"

    def modes(self) -> list[int]:
        return [(self.data / name).stat().st_mode & 0o777 for name in (".", "db", "journal")]

    def test_a_new_directory_is_private(self) -> None:
        self.open(self.data)
        self.assertEqual(self.modes(), [0o700, 0o700, 0o600])
        self.assertFalse(is_exposed(self.data))

    def test_an_empty_volume_is_made_private(self) -> None:
        (self.data / "lost+found").mkdir(parents=True)
        self.open(self.data)
        self.assertEqual(self.modes(), [0o700, 0o700, 0o600])

    def test_shared_with_other_files(self) -> None:
        """The directory stays open for their users, but the data is private."""
        (self.data / "notes").mkdir(parents=True)
        self.open(self.data)
        self.assertEqual(self.modes(), [0o755, 0o700, 0o600])

    @slow
    def test_older_directory(self) -> None:
        """Its mode is reported, and not changed: a backup program may rely on it."""
        self.open(self.data).close()
        for mode in (0o755, 0o750, 0o701):
            self.data.chmod(mode)
            self.open(self.data).close()
            self.assertEqual((self.modes()[0], is_exposed(self.data)), (mode, True))


class IdentityTests(DirectoryTestCase):
    def test_first_use(self) -> None:
        """The first use makes a directory with an instance id and incarnation 1."""
        identity = self.open(self.base / "a" / "b" / "c").identity
        self.assertEqual((identity.node_id, identity.incarnation), (1, 1))
        self.assertEqual((identity.cluster_id, len(identity.instance_id)), (b"", 16))

    @slow
    def test_lives(self) -> None:
        """No opening has the name of another one, also when the directory was lost in between."""
        lives = [self.open(self.base / str(lost)).identity.life for lost in range(3)]
        first = self.open().identity
        lives += [first.life, evolve(first, incarnation=first.incarnation + 1).life]
        self.assertEqual(len(set(lives)), 5)
        self.assertTrue(all(0 < life < 1 << 63 for life in lives))
        self.assertEqual(lives[-1], lives[-2] + 1)

    def test_incarnation(self) -> None:
        """Every opening counts the incarnation up; a crash does not take that back."""
        first = self.open().identity
        second = self.open(self.crash()).identity
        self.assertEqual(second.incarnation, 2)
        self.assertEqual(second.instance_id, first.instance_id)

    def test_cluster_id(self) -> None:
        """The cluster id is set once and survives."""
        directory = self.open()
        directory.set_cluster_id(b"c" * 16)
        directory.set_cluster_id(b"c" * 16)
        self.assertRaises(ValueError, directory.set_cluster_id, b"d" * 16)
        self.assertRaises(ValueError, directory.set_cluster_id, b"short")
        self.assertEqual(self.open(self.crash()).identity.cluster_id, b"c" * 16)

    @slow
    def test_crash_while_creating(self) -> None:
        """A creation that ends after any of its steps is begun again, or finished."""
        for step in range(1, 4):
            path = self.base / f"step {step}"
            calls = iter(range(1, 10))

            def crash(where: Path, step: int = step, calls: object = calls) -> None:
                if next(calls) == step:  # type: ignore[call-overload]
                    raise CrashNow

            with mock.patch.object(directory_module, "sync_directory", crash):
                path.mkdir()
                self.assertRaises(CrashNow, open_directory, path, 1)
            self.assertEqual(self.open(path).identity.incarnation, 1)
            self.assertEqual(sorted(p.name for p in path.iterdir()), FILES)


class RefusalTests(DirectoryTestCase):
    def refused(self, path: Path, node_id: int = 1) -> str:
        """Return the one line that opening ``path`` is refused with."""
        text = str(self.assertRaises(DirectoryError, open_directory, path, node_id))
        self.assertIn(str(path), text)
        self.assertNotIn("\n", text)
        return text

    def test_in_use_here(self) -> None:
        """A directory that this process has open is refused, and stays open."""
        directory = self.open()
        self.assertIn("in use by another process", self.refused(self.path))
        write(directory.log, run(1, 1))

    @slow
    def test_in_use_elsewhere(self) -> None:
        """A directory that another process has open is refused there, with one clear line."""
        directory = self.open()
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)}
        command = [sys.executable, "-c", OPEN, str(self.path)]
        found = subprocess.run(command, capture_output=True, text=True, env=environment)
        self.assertEqual(found.returncode, 1)
        self.assertIn(f"{self.path}: is in use by another process", found.stderr)
        directory.close()
        subprocess.run(command, check=True, env=environment)

    def test_other_node(self) -> None:
        """A directory of another node is refused, and its incarnation stays as it is."""
        self.open().close()
        self.assertIn("belongs to node 1, not 2", self.refused(self.path, 2))
        self.assertEqual(self.open().identity.incarnation, 2)

    @slow
    def test_other_format(self) -> None:
        """A newer or older format is refused."""
        self.open().close()
        for version in (0, 1, 3):
            copy = self.crash(f"format {version}")
            db = plyvel.DB(str(copy / "db"))
            db.put(FORMAT, encode(FORMAT, version))
            flush(db)
            db.close()
            self.assertIn("reads 2 only", self.refused(copy))

    def test_earlier_layout(self) -> None:
        """A directory with the two databases of format 1 is refused, and not used anew."""
        (self.path / "state").mkdir(parents=True)
        self.assertIn("has format 1", self.refused(self.path))
        self.assertEqual(sorted(each.name for each in self.path.iterdir()), ["LOCK", "state"])

    def test_not_a_directory(self) -> None:
        """A file in place of the directory, or of one above it, is refused."""
        file = self.base / "file"
        file.write_text("x")
        self.assertIn("is not a directory", self.refused(file))
        self.assertIn("is not a directory", self.refused(file / "below"))
        self.assertEqual(file.read_text(), "x")

    def test_not_writable(self) -> None:
        """A directory that this user may not write to is refused."""
        self.path.mkdir(mode=0o555)
        if os.geteuid() == 0:
            os.seteuid(65534)
            self.addCleanup(os.seteuid, 0)
        self.assertIn("is not writable", self.refused(self.path))

    def test_read_only_file_system(self) -> None:
        """A read-only mount is refused with this reason, whether the directory exists or not."""

        def refusing(path: object, *rest: object, **more: object) -> None:
            raise OSError(errno.EROFS, "Read-only file system")

        mounted = types.SimpleNamespace(f_flag=os.ST_RDONLY)
        self.open().close()
        self.patch(os, "statvfs", lambda path: mounted)
        self.assertIn("mount it read-write", self.refused(self.path))
        self.patch(os, "mkdir", refusing)
        self.assertIn("mount it read-write", self.refused(self.path / "new"))

    def test_journal_missing(self) -> None:
        """A database without its journal is refused, and no new journal is created."""
        self.open().close()
        (self.path / "journal").unlink()
        self.assertIn("journal is missing", self.refused(self.path))
        self.assertFalse((self.path / "journal").exists())

    def test_hole_in_journal(self) -> None:
        """A record of zeros is not the end of the journal if a complete record follows it."""
        log = self.open().log
        for index in (1, 2, 3):
            write(log, run(index, index))
        copy = self.crash()
        with (copy / "journal").open("r+b") as file:
            file.seek(file.read().index(b"data 2") // PAGE * PAGE)
            file.write(bytes(PAGE))
        self.assertRegex(self.refused(copy), "is damaged .*of the journal is missing")

    def test_other_journal(self) -> None:
        """The journal of another directory, and one that was cut off, are refused."""
        self.open().close()
        self.open(self.base / "other").close()
        copy = self.crash()
        shutil.copy(self.base / "other" / "journal", copy)
        self.assertIn("does not belong", self.refused(copy))
        os.truncate(self.path / "journal", 100_000)
        self.assertIn("does not belong", self.refused(self.path))

    def test_files_missing(self) -> None:
        """A database that lost a file it needs is refused, never made anew."""
        directory = self.open()
        write(directory.log, run(1, 5))
        commit(directory.state, 5, {b"k": b"v"})
        directory.close()
        for pattern in ("CURRENT", "MANIFEST-*", "*.ldb"):
            copy = self.crash(f"without {pattern[0]}")
            for file in (copy / "db").glob(pattern):
                file.unlink()
            self.assertIn("is damaged", self.refused(copy))
            self.assertNotIn("b'", self.refused(copy))
            self.assertEqual(list((copy / "db").glob(pattern)), [])

    def test_a_table_that_went_to_a_swapped_folder_can_be_copied_back(self):
        directory = self.open()
        write(directory.log, run(1, 5))
        commit(directory.state, 5, {b"k": b"v"})
        directory.close()
        copy = self.crash()
        table = max((copy / "db").glob("*.ldb"))
        elsewhere = table.rename(copy.parent / table.name)
        self.assertRegex(self.refused(copy), f"{table.name}.*was swapped.*restore a backup")
        elsewhere.rename(table)
        open_directory(copy, 1).close()


class DamageTests(DirectoryTestCase):
    """One flipped bit anywhere: refused, or noticed when read, or of no effect; never a loss."""

    def setUp(self) -> None:
        super().setUp()
        directory = self.open()
        write(directory.log, run(1, 30))
        commit(directory.state, 10, {b"k%d" % i: b"v%d" % i for i in range(30)})
        # Otherwise, the last flush below would begin a merge in LevelDB's own thread, and the copy
        # could have tables that the database does not use yet, or not any more.
        merge(directory.state)
        directory.close()
        directory = self.open()
        write(directory.log, run(31, 50))
        commit(directory.state, 40, {b"k%d" % i: b"v%d" % i for i in range(30, 50)})
        self.source = self.crash("source")
        self.assertNotIn("Compacting", (self.source / "db" / "LOG").read_text())

    def outcome(self, file: Path, change: Callable[[bytearray], None]) -> str:
        """Change a copy of ``file`` and open its directory."""
        copy = self.base / "copy"
        shutil.rmtree(copy, ignore_errors=True)
        shutil.copytree(self.source, copy)
        target = copy / file.relative_to(self.source)
        content = bytearray(target.read_bytes())
        change(content)
        target.write_bytes(content)
        try:
            directory = open_directory(copy, 1)
        except DirectoryError:
            self.assertEqual(target.read_bytes(), bytes(content))
            return "refused"
        try:
            entries = directory.log.entries(1, directory.log.last_index() + 1, 1 << 20)
            values = dict(directory.state.iterate(b""))
        except Exception:
            return "noticed"
        finally:
            directory.close()
        self.assertEqual(entries, run(1, 50))
        self.assertEqual(values, {b"k%d" % i: b"v%d" % i for i in range(50)})
        return "whole"

    def flip(self, pattern: str, step: int) -> set[str]:
        found = set()
        for file in sorted(self.source.glob(pattern)):
            for position in range(0, file.stat().st_size, step):

                def change(content: bytearray, position: int = position) -> None:
                    content[position] ^= 1 << (position % 8)

                found.add(self.outcome(file, change))
        return found

    def test_flipped_in_write_ahead_log(self) -> None:
        """LevelDB's write-ahead log is never read."""
        self.assertEqual(self.flip("db/*.log", 19), {"whole"})

    @slow
    def test_flipped_in_table(self) -> None:
        """A flipped bit in a table is refused, noticed, or lies where nothing is stored."""
        found = self.flip("db/*.ldb", 31)
        self.assertIn("refused", found)
        self.assertLessEqual(found, {"refused", "noticed", "whole"})

    @slow
    def test_shortened_table_was_called_a_bad_disk(self) -> None:
        """A table that was cut, also to nothing, is damage; the line says what to do about that."""
        for file in sorted(self.source.glob("db/*.ldb")):
            for left in (0, file.stat().st_size // 2):
                copy = self.base / "shortened"
                shutil.rmtree(copy, ignore_errors=True)
                shutil.copytree(self.source, copy)
                os.truncate(copy / file.relative_to(self.source), left)
                problem = self.assertRaises(DirectoryError, open_directory, copy, 1)
                self.assertIn("is damaged", str(problem))

    @slow
    def test_flipped_in_manifest(self) -> None:
        """A flipped bit in a manifest or CURRENT is refused."""
        self.assertEqual(self.flip("db/MANIFEST-*", 7), {"refused"})

    def tearDown(self) -> None:
        shutil.rmtree(self.base / "copy", ignore_errors=True)
