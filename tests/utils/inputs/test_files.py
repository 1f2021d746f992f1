"""The reader of files."""

import os
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from tests.utils.inputs.forms import Endless, Trickle, saved_forms
from uring.utils.inputs import files
from uring.utils.inputs.files import InputError

TEXT = "name = 'Zoë 🙂'\n\n  last\u2028line\n"
PEM = "-----BEGIN CERTIFICATE-----\nQUJD\n-----END CERTIFICATE-----\n"


class FileTestCase(SynchronousTestCase):
    def setUp(self):
        self.folder = Path(self.mktemp()).absolute()
        self.folder.mkdir()

    def write(self, data, name="file"):
        path = self.folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(data)
        return path


class TextTests(FileTestCase):
    def test_forms(self):
        """Every form gives the same text, also if a pipe divides its characters and line ends."""
        for name, data in saved_forms(TEXT).items():
            self.assertEqual(files.read_text(self.write(data)), TEXT, name)
            self.assertEqual("".join(files.text_chunks(Trickle(data), "pipe")), TEXT, name)

    def test_short_texts(self):
        """A text can be shorter than a byte order mark."""
        for text in ("", "a", "é"):
            self.assertEqual(files.decode(text.encode(), "file"), text)

    def test_other_encoding(self):
        """The error has the line and the column, in characters, of the first wrong byte."""
        data = "ok\r\né = ".encode() + "Zoë\n".encode("cp1252")
        for step in (1, 3, 100):
            chunks = files.text_chunks(Trickle(data, step), "keys")
            self.assertEqual(
                str(self.assertRaises(InputError, list, chunks)),
                "keys, line 2, column 7: not UTF-8 (byte 0xeb); save the file as UTF-8",
            )

    def test_an_error_in_a_file_with_a_byte_order_mark_has_its_place(self):
        for encoding in ("utf-8", "utf-16-le", "utf-16-be"):
            data = "\ufeffok\né = \ud800x".encode(encoding, "surrogatepass")
            for step in (1, 100):
                chunks = files.text_chunks(Trickle(data, step), "keys")
                error = self.assertRaises(InputError, list, chunks)
                self.assertIn(f"line 2, column 5: not {encoding[:6].upper()} (", str(error))

    def test_cut_character(self):
        """A file that ends within a character is refused."""
        for data in ("aé".encode()[:-1], "abc".encode("utf-16")[:-1]):
            self.assertRaises(InputError, files.decode, data, "file")

    def test_limit(self):
        """Reading stops one byte after the limit."""
        self.assertEqual(files.read_bytes(self.write(b"\xff\r\n"), limit=3), b"\xff\r\n")
        pipe = Endless()
        error = self.assertRaises(InputError, files.read_limited, pipe, "pipe", 1 << 20)
        self.assertEqual(str(error), "pipe: larger than the limit of 1 MiB")
        self.assertEqual(pipe.delivered, (1 << 20) + 1)

    def test_unreadable(self):
        """A missing file, a folder and an impossible path are errors with the path."""
        for path in (self.folder / "missing", self.folder, "a\0b"):
            self.assertIn(str(path), str(self.assertRaises(InputError, files.read_text, path)))

    def test_secret(self):
        """A secret keeps its spaces, and its path is not repeated in errors."""
        for name, data in saved_forms("me:pass word \n").items():
            self.assertEqual(files.read_secret(self.write(data), "--login"), "me:pass word ", name)
        error = self.assertRaises(InputError, files.read_secret, "hunter2", "--login")
        self.assertNotIn("hunter2", str(error))


class PemTests(FileTestCase):
    def test_forms(self):
        """Every form gives the same bytes, directly and by way of a path."""
        for name, data in saved_forms(PEM).items():
            path = self.write(data)
            self.assertEqual(files.read_pem(path), PEM.encode(), name)
            with files.pem_file(path) as clean:
                self.assertEqual(Path(clean).read_bytes(), PEM.encode(), name)
            self.assertEqual(path.read_bytes(), data)

    def test_comments_and_joined_files(self):
        """Comments can have any encoding, and each of several joined files can have a BOM."""
        data = "# Zoë\n".encode("cp1252") + PEM.encode("utf-8-sig") * 2
        self.assertEqual(files.read_pem(self.write(data)), b"# Zo\n" + PEM.encode() * 2)


class HomeTests(FileTestCase):
    def setUp(self):
        super().setUp()
        self.patch(os, "environ", {**os.environ, "HOME": str(self.folder / "home")})
        self.addCleanup(os.chdir, os.getcwd())
        os.chdir(self.folder)

    def test_home(self):
        """A leading ~ is the home directory."""
        self.write(b"text", "home/token")
        self.assertEqual(files.read_text("~/token"), "text")
        self.assertEqual(files.expand("a/~/b"), "a/~/b")

    def test_a_path_is_refused_if_a_folder_named_tilde_holds_data_there(self):
        (self.folder / "~/empty").mkdir(parents=True)
        self.write(b"", "~/data/LOG")
        error = self.assertRaises(InputError, files.expand, "~/data")
        self.assertIn(f"{self.folder}/home/data or {self.folder}/~/data", str(error))
        self.assertEqual(files.expand("./~/data"), "./~/data")
        self.assertEqual(files.expand("~/empty"), str(self.folder / "home/empty"))
