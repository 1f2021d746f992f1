"""A backup that commit ef72481 has written is restored whole, or not at all."""

from pathlib import Path

from tests.raft_node.format1.conversion import ConversionTestCase, convert, records
from tests.releases.catalog import FORMAT_1, FORMAT_2
from tests.releases.fixture import unpack
from tests.selection import slow
from uring.raft_node.backup.backup_file import BackupDamaged, BackupReader
from uring.raft_node.backup.contents import read_contents
from uring.raft_node.format1 import backups


class BackupTests(ConversionTestCase):
    def setUp(self):
        self.patch(backups, "JOURNAL_BYTES", 1 << 20)
        self.backup = self.unpack("backup")
        self.target = self.backup.with_name("restored")

    def restore(self):
        with self.backup.open("rb") as file:
            backups.unpack(BackupReader(file), self.target, 5, b"c" * 16, lambda size: None)

    @slow
    def test_the_reader_recognizes_format_1(self):
        for release in (FORMAT_1, FORMAT_2):
            with unpack(release.cluster_sample, "backup", Path(self.mktemp())).open("rb") as file:
                self.assertEqual(BackupReader(file).has_format_1, release == FORMAT_1)

    def test_keys_of_clients_are_counted(self):
        self.restore()
        keys = [key for key in dict(records(self.target, 5)) if key.startswith(b"k")]
        self.assertNotEqual(keys, [])
        self.assertEqual(read_contents(self.backup).keys, len(keys))

    @slow
    def test_same_state_as_the_directory(self):
        directory = self.unpack("stopped")
        convert(directory)
        self.restore()
        self.assertEqual(records(self.target, 5), records(directory))

    def test_after_an_interruption(self):
        (self.target.with_name(".restored.partial") / "db").mkdir(parents=True)
        self.restore()
        self.assertEqual(set(self.target.parent.iterdir()), {self.backup, self.target})

    def test_onto_a_volume(self):
        directory = self.unpack("stopped")
        convert(directory)
        (self.target / "lost+found").mkdir(parents=True)
        self.restore()
        self.assertEqual(
            {each.name for each in self.target.iterdir()}, {"db", "journal", "lost+found"}
        )
        self.assertEqual(records(self.target, 5), records(directory))

    def test_a_damaged_backup_is_rejected_and_leaves_no_files(self):
        whole = self.backup.read_bytes()
        for offset in range(300, len(whole), len(whole) // 12):
            changed = whole[:offset] + bytes([whole[offset] ^ 0x81]) + whole[offset + 1 :]
            for data in (changed, whole[:offset]):
                self.backup.write_bytes(data)
                self.assertRaises(BackupDamaged, self.restore)
                self.assertEqual(list(self.target.parent.iterdir()), [self.backup])
