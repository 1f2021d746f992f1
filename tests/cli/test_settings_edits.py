"""The changes that ``uring init`` makes to existing settings files."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from uring.cli.init.atomic_writes import set_options
from uring.utils.inputs.files import InputError
from uring.utils.inputs.toml_file import TomlFile


class SetOptionsTests(SynchronousTestCase):
    def setUp(self):
        self.file = Path(self.mktemp())

    def test_comments_stay_and_new_keys_do_not_land_in_a_table(self):
        self.file.write_text('# top\n"peers" = [\n  "a:1",\n]\nid = 1 # mine\n\n[limits]\nca = 2\n')
        set_options(self.file, {"peers": ["a:1", "b:2"], "ca": "C:\\ca.pem"})
        self.assertEqual(
            TomlFile(self.file).content,
            {"peers": ["a:1", "b:2"], "id": 1, "ca": "C:\\ca.pem", "limits": {"ca": 2}},
        )
        self.assertRegex(self.file.read_text(), r"(?s)\A# top\n.*id = 1 # mine\n")

    def test_an_invalid_file_is_refused_with_its_line_and_left_alone(self):
        self.file.write_text("id = 1\npeers = a\n")
        error = self.assertRaises(InputError, set_options, self.file, {"peers": []})
        self.assertIn("line 2", str(error))
        self.assertEqual(self.file.read_text(), "id = 1\npeers = a\n")
