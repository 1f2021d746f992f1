"""Damaged files: whatever reads them returns what was written, or fails."""

import shutil
from contextlib import closing
from random import Random

from twisted.logger import capturedLogs, formatEvent

from tests.raft_node.store.base import DirectoryTestCase, commit, gather, merge, run, sync, write
from tests.selection import slow
from uring.raft_node.store import value_log
from uring.raft_node.store.directory import open_directory
from uring.raft_node.store.failures import DirectoryError, StoreDamaged, StoreFailed
from uring.raft_node.store.journal import _HEAD, PAGE

VALUES = {b"k%03d" % number: b"value %03d " % number * 10 for number in range(40)}
JOURNAL_BYTES = 16 * PAGE


def flip(path, offset, bit=1):
    data = bytearray(path.read_bytes())
    data[offset] ^= bit
    path.write_bytes(data)


def snapshot_of(state):
    with closing(state.snapshot_reader()) as reader:
        return reader.read(b"", 1 << 20)


def in_view(state, read):
    with closing(state.view()) as view:
        return read(view)


def old_values(state):
    transaction = state.begin()
    transaction.put(b"other", b"")
    return transaction.get_all(list(VALUES))


READS = {
    "get": lambda state: [state.get(key) for key in VALUES],
    "old values": old_values,
    "iterate": lambda state: list(state.iterate(b"")),
    "seek": lambda state: list(state.iterate(b"k", max(VALUES))),
    "keys": lambda state: list(state.iterate_keys(b"")),
    "transaction": lambda state: list(state.begin().iterate(b"")),
    "view": lambda state: in_view(state, lambda view: list(view.iterate(b""))),
    "keys of a view": lambda state: in_view(state, lambda view: list(view.iterate_keys(b""))),
    "snapshot": snapshot_of,
}


class DamageTests(DirectoryTestCase):
    def outcomes(self, path):
        """Return the result of each kind of read, or "failed"."""
        try:
            directory = open_directory(path, 1)
        except DirectoryError:
            return dict.fromkeys(READS, "failed")
        found = {}
        with closing(directory):
            directory.state.cache.limit = 0
            for name, read in READS.items():
                try:
                    found[name] = read(directory.state)
                except StoreFailed:
                    found[name] = "failed"
                    self.assertTrue(directory.failed)
                    directory.state.health.failure = None  # each read must notice it by itself
        return found

    def install(self):
        """Install a snapshot.  No log entries follow the last key of such a database."""
        source = self.open(self.base / "source", journal_bytes=JOURNAL_BYTES).state
        gather(source, 5, VALUES)
        directory = self.open(journal_bytes=JOURNAL_BYTES)
        writer = directory.state.snapshot_writer()
        with closing(source.snapshot_reader()) as reader:
            writer.write(reader.read(b"", 1 << 20)[0])
            writer.finish(reader.summary(), reader.meta)
        job = directory.install(writer)
        job.write()
        job.done()
        directory.close()

    def with_history(self):
        """Write keys, deletions and several value files."""
        self.patch(value_log, "FILE_BYTES", 1)
        directory = self.open(journal_bytes=JOURNAL_BYTES)
        write(directory.log, run(1, 5))
        commit(directory.state, 1, {**dict.fromkeys(VALUES, b"old"), b"k": b"deleted"})
        merge(directory.state)
        for index in (2, 3):
            transaction = directory.state.begin()
            transaction.put_all({**VALUES, b"k": None})
            transaction.append(b"c%d" % index, b"change %d" % index)
            transaction.commit(index, 1)
            sync(directory.state)
        directory.close()

    def copy(self):
        shutil.rmtree(self.base / "copy", ignore_errors=True)
        return shutil.copytree(self.path, self.base / "copy")

    @slow
    def test_last_block(self):
        """LevelDB finds no key after this block, and plyvel's ordinary iterator just ends."""
        self.install()
        table = max((self.path / "db").glob("*.ldb"), key=lambda each: each.stat().st_size)
        flip(table, table.read_bytes().rindex(VALUES[max(VALUES)]))
        self.assertEqual(self.outcomes(self.path), dict.fromkeys(READS, "failed"))

    def test_key_of_the_newest_change(self):
        """The start removes value files after the newest key, so it must verify that key."""
        self.with_history()
        table = next(
            each for each in (self.path / "db").glob("*.ldb") if b"c3" in each.read_bytes()
        )
        flip(table, table.read_bytes().index(b"c3") + 1)
        before = sorted(self.path.glob("db/*.values"))
        refusal = self.assertRaises(DirectoryError, open_directory, self.path, 1)
        self.assertIn("is damaged", str(refusal))
        self.assertEqual(sorted(self.path.glob("db/*.values")), before)

    @slow
    def test_merge(self):
        """Releasing space does not drop the keys of a damaged block."""
        self.install()
        table = max((self.path / "db").glob("*.ldb"), key=lambda each: each.stat().st_size)
        flip(table, table.read_bytes().rindex(VALUES[max(VALUES)]))
        self.assertRaises(StoreDamaged, merge, self.open().state)

    def flip_anywhere(self, step):
        expected, random = self.outcomes(self.copy()), Random(1)
        self.assertNotIn("failed", expected.values())
        files = [each for each in sorted(self.path.glob("db/*")) if each.name[:3] != "LOG"]
        for file in files:
            size = file.stat().st_size
            for offset in range(random.randrange(min(step, size or 1)), size, step):
                copy = self.copy()
                flip(copy / "db" / file.name, offset, 1 << random.randrange(8))
                for name, found in self.outcomes(copy).items():
                    self.assertIn(found, ("failed", expected[name]), (name, file.name, offset))

    @slow
    def test_any_bit_after_a_snapshot(self):
        self.install()
        self.flip_anywhere(97)

    @slow
    def test_any_bit_with_history(self):
        self.with_history()
        self.flip_anywhere(151)


class LastRecordTests(DirectoryTestCase):
    def setUp(self):
        super().setUp()
        log = self.open(journal_bytes=JOURNAL_BYTES).log
        write(log, run(1, 1))
        write(log, run(2, 2))

    def opened(self, path):
        """Return the last index of the log, and what was logged."""
        with capturedLogs() as events:
            log = self.open(path).log
        return log.last_index(), [formatEvent(each) for each in events]

    def test_a_complete_last_record_is_kept(self):
        self.assertEqual(self.opened(self.crash()), (2, []))

    def test_damaged(self):
        """Damage of the checksum, the length, the sequence number or an entry is logged."""
        for offset in (0, 5, 15, _HEAD.size + 10):
            copy = self.crash(f"crashed {offset}")
            flip(copy / "journal", 2 * PAGE + offset)
            last, (warning,) = self.opened(copy)
            self.assertEqual(last, 1)
            self.assertIn(f"record of the journal (at byte {2 * PAGE}) is incomplete", warning)
