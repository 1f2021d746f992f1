"""A state with patches is restored exactly, or not at all."""

import hashlib
import shutil
import tarfile
from pathlib import Path
from tempfile import mkdtemp

from click.testing import CliRunner
from msgspec.structs import asdict, replace

from tests.client.ring_files.backups.both_stores import for_both_stores
from tests.client.ring_files.backups.mirror_support import changed_rows, update
from tests.client.ring_files.backups.patch_support import SCATTER, PatchTestCase
from tests.client.ring_files.backups.support import DAY, RING, BackupTestCase
from tests.selection import slow
from uring.cli import exit_codes
from uring.cli.main import main
from uring.cli.rings.orders.preview import Preview, Rollback
from uring.client.named_rings.errors import DamagedBackup, NewerManifest
from uring.client.ring_files.backups.shared.format import seal
from uring.client.ring_files.backups.shared.options import Patterns
from uring.client.ring_files.backups.shared.restoring import LAST_INTACT, Reader
from uring.core.recipes.rings.orders import Order


@for_both_stores
class DamageTests(PatchTestCase):
    def setUp(self):
        super().setUp()
        self.application.run(SCATTER)
        self.a.back_up({"other": b"1"})
        self.first_patch = self.backup / "1" / self.entry().patches[0].name

    def assert_reports(self, text):
        self.assert_fails(DamagedBackup, text, self.restored)
        self.assertIn(text, self.reader().check(1)[1][0])
        order = Order("", skips_damaged=True)
        (skipped,) = self.reader().check_order(1, order)
        self.assertRegex(skipped, f"^db: .*{text}")
        self.assert_fails(
            DamagedBackup, text, self.reader().download, 1, Order(""), self.new_folder()
        )
        self.reader().download(1, order, target := self.new_folder())
        self.assertEqual([each.name for each in Path(target).iterdir()], ["other"])

    def new_folder(self):
        return mkdtemp(dir=self.base)

    def test_a_damaged_patch_is_named_and_an_idle_database_outgrows_it(self):
        self.first_patch.write_bytes(self.first_patch.read_bytes()[:-1])
        self.assert_reports(f"{self.first_patch.name} is damaged")
        for _ in range(3):
            self.back_up()
        self.assert_is_current()

    def test_a_missing_patch_is_named_and_the_next_pass_does_without_it(self):
        self.first_patch.unlink()
        self.assert_reports(f"{self.first_patch.name} cannot be read")
        self.back_up()
        self.assert_is_current()

    def test_a_damaged_chunk_is_named_although_the_patches_are_intact(self):
        (self.backup / "1" / self.entry().chunks[0].name).write_bytes(b"damaged")
        self.assert_reports("is damaged")

    @slow
    def test_intact_objects_that_give_another_file_are_damage(self):
        entries = self.manifest().entries
        *chunks, first, second = entries["db"].chunks
        for patches in ([first], [second, first]):
            entry = replace(entries["db"], chunks=(*chunks, *patches))
            self.rewrite_manifest(entries=entries | {"db": entry})
            self.assert_reports("do not give the file")


class PreviewTests(PatchTestCase):
    def change_since(self, state):
        rollback = Rollback(RING, str(self.backup), None, 1, (), state=state)
        return Preview(rollback, Patterns()).changes()["db"]

    @slow
    def test_equal_content_in_other_objects_is_not_called_reverted(self):
        state = self.manifest().number
        while self.back_up().is_new:
            self.assertIn("if it has changed", self.change_since(state))
        self.assertEqual(self.entry().patches, [])

    def test_other_content_of_the_same_size_is_called_reverted(self):
        state = self.manifest().number
        self.assertEqual(self.change_since(state - 1), "reverted")
        self.back_up(update(10))
        self.assertEqual(self.change_since(state), "reverted")

    @slow
    def test_a_newest_state_with_a_missing_chunk_is_called_reverted(self):
        state = self.manifest().number
        self.a.restart()
        self.back_up()
        (self.backup / "1" / self.entry().chunks[-2].name).unlink()
        self.assertEqual(self.change_since(state), "reverted")


class NewerManifestTests(BackupTestCase):
    """The second manifest has a valid seal, but a chunk that this release does not know."""

    def setUp(self):
        super().setUp()
        self.a.back_up({"x": b"1"})
        self.a.back_up({"x": b"22"})
        manifest = self.reader().choose(1)[0]
        (self.chunk,) = manifest.chunks
        entry = asdict(manifest.entries["x"]) | {"chunks": [[-2, self.chunk]]}
        self.path = self.backup / "1/2.json"
        self.path.write_bytes(seal(asdict(manifest) | {"entries": {"x": entry}}))

    def test_the_commands_ask_for_an_upgrade(self):
        for words in ([self.base / "new"], ["--check"], [self.base / "new", "--skip-damaged"]):
            command = ["ring", "restore", self.backup, "--ring", RING, "--vnode", "1", *words]
            result = CliRunner().invoke(main, list(map(str, command)))
            self.assertEqual(result.exit_code, exit_codes.FAILED)
            self.assertIn("2.json is from a newer uring; upgrade this one", result.output)

    def test_it_is_not_passed_over_like_damage(self):
        for before in (LAST_INTACT, self.clock.seconds() + 1):
            self.assertRaises(NewerManifest, self.reader(before).choose, 1)
        self.assertRaises(NewerManifest, Reader(str(self.backup), RING, None, {1: 2}).choose, 1)

    def test_another_state_can_be_chosen_by_its_number(self):
        self.assertEqual(Reader(str(self.backup), RING, None, {1: 1}).choose(1)[0].number, 1)

    def test_a_worker_continues_the_backup_and_keeps_that_states_chunks(self):
        self.a.back_up({"x": b"333"})
        self.assertIn("from a newer uring", self.a.warning)
        self.clock.advance(2 * DAY)
        self.a.back_up({"x": b"4444"})
        self.assert_restores({"x": b"4444"})
        self.assertTrue(self.path.exists() and (self.backup / "1" / self.chunk).exists())

    def test_a_broken_seal_is_still_damage(self):
        self.path.write_bytes(self.path.read_bytes().replace(b"-2,", b"-3,"))
        self.assert_fails(DamagedBackup, "2.json is damaged", self.restored)


class SampleTests(BackupTestCase):
    """The sample was written by 0.20.0.  It must never change."""

    def test_the_sample_with_patches_is_restored(self):
        shutil.rmtree(self.backup)
        with tarfile.open(Path(__file__).with_name("patches.tar.gz")) as archive:
            archive.extractall(self.base)
        self.assertEqual(len(self.reader().choose(1)[0].entries["db"].patches), 3)
        self.assertEqual(self.reader().check(1)[1], [])
        restored = self.restored() / "db"
        self.assertEqual(hashlib.sha256(restored.read_bytes()).hexdigest()[:16], "7cf045670e4d9ca4")
        self.assertEqual(
            changed_rows(restored), [1, 5, 7, 9, 13, 14, 17, 21, 25, 28, 29, 33, 35, 37]
        )
