"""An order skips only the files that are certainly damaged."""

from pathlib import Path
from tempfile import TemporaryDirectory

from tests.client.named_rings.backups.both_stores import folder_only, for_both_stores
from tests.client.named_rings.backups.support import BackupTestCase
from uring.client.named_rings.errors import BackupError
from uring.core.recipes.rings import Order


@for_both_stores
class SkippingTests(BackupTestCase):
    def setUp(self):
        super().setUp()
        self.a.back_up({"ada": b"1", "bob": b"2"})
        (chunk,) = self.reader().choose(1)[0].entries["ada"].chunks
        self.chunk = self.backup / "1" / chunk.name
        self.chunk.unlink()

    def download(self):
        with TemporaryDirectory() as target:
            self.reader().download(1, Order("", skips_damaged=True), target)
            return [each.name for each in Path(target).iterdir()]

    def test_a_file_with_a_missing_chunk_is_left_out(self):
        self.assertEqual(self.download(), ["bob"])

    @folder_only
    def test_a_chunk_that_cannot_be_read_fails_the_download(self):
        self.chunk.mkdir()  # permissions would not stop root
        self.assertRaises(BackupError, self.download)
