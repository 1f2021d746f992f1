"""``uring del`` with a prefix."""

import subprocess

from tests.cli.base import CommandTestCase
from tests.selection import slow


@slow
class PrefixTests(CommandTestCase):
    def test_an_empty_prefix_needs_yes_without_a_terminal(self):
        self.client.put("a", "1")
        words = [*self.command, "del", "--prefix", ""]
        done = subprocess.run(words, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        self.assertIn("add --yes", done.stderr)
        self.assertEqual(self.client.get("a"), "1")
        self.uring("del", "--prefix", "", "--yes")
        self.assertIsNone(self.client.get("a"))
