"""The command ``uring docs``."""

import io
import re

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from uring.cli import manual
from uring.cli.exit_codes import FAILED, NOT_FOUND, Stop
from uring.cli.main import main

PAGE = "docs/operations/backups.md"


class DocsTests(SynchronousTestCase):
    def docs(self, *words, code=0):
        result = CliRunner().invoke(main, ["docs", *words])
        self.assertEqual(result.exit_code, code, result.output)
        return result.output

    def test_the_pages_are_listed_with_their_titles(self):
        self.assertRegex(self.docs(), r"(?m)^index +uring$")

    def test_every_spelling_finds_the_page(self):
        for name in ("Backups", "backups.md", "operations/backups", f"({PAGE}).", f"../{PAGE};"):
            self.assertEqual(self.docs(name), self.docs(PAGE))

    def test_a_cited_section_is_shown_alone(self):
        for citation in (
            f"{PAGE}#undoing-a-restore.",
            f'{PAGE}, "Undoing a restore"',
            f'"Undoing a restore" in {PAGE}',
            "backups#undoing-a-restore",
        ):
            text = self.docs(*citation.split())
            self.assertRegex(text, "^#+ Undoing a restore\n")
            self.assertNotIn("\n## ", text)

    def test_a_wrong_or_ambiguous_name_gets_suggestions(self):
        for name, suggested in {
            "bakups": "operations/backups",
            "backups#undo-a-restore": "undoing-a-restore",
            "celery": "api/celery, guides/celery",
            "../README.md": "lists the pages",
            "": "lists the pages",
        }.items():
            self.assertIn(suggested, self.docs(name, code=NOT_FOUND))

    @slow
    def test_comments_are_hidden(self):
        shown = [name for name in manual.pages() if re.search("(?m)^ *<!--", manual.read(name))]
        self.assertEqual(shown, [])

    def test_an_error_that_cites_a_page_names_the_command(self):
        output = io.StringIO()
        Stop(FAILED, f"see {PAGE}.").show(output)
        self.assertIn(f"uring docs {PAGE}\n", output.getvalue())
