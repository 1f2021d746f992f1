"""The plugin as twist and twistd see it."""

import ast
import re

from twisted.trial.unittest import TestCase

from contrib import ROOT, SOURCE
from tests.selection import slow
from tests.support.python_process import run
from uring.server.options import Options

PLUGIN = SOURCE / "twisted" / "plugins" / "uring_plugin.py"
RUNNERS = {
    "twist": "from twisted.application.twist._twist import Twist; Twist.main()",
    "twistd": "from twisted.scripts.twistd import run; run()",
}
LISTED = re.compile(r"^  (?:-\w,|   ) --([a-z-]+)", re.MULTILINE)
"""Matches the name of an option where the help describes it."""


class PluginTests(TestCase):
    """The plugin file and how it is found."""

    def test_imports_only_the_service_maker(self) -> None:
        """The plugin file imports ServiceMaker alone, since every twist of a machine imports it."""
        tree = ast.parse(PLUGIN.read_text("utf-8"))
        found = [node for node in ast.walk(tree) if isinstance(node, ast.Import | ast.ImportFrom)]
        self.assertEqual(
            [ast.unparse(node) for node in found],
            ["from twisted.application.service import ServiceMaker"],
        )

    def test_no_package_hides_twisted(self) -> None:
        """Neither directory above the plugin is a package."""
        self.assertEqual(list((ROOT / "src" / "twisted").rglob("__init__.py")), [])

    @slow
    def test_listed_once(self) -> None:
        """Both runners list uring, once."""
        for name, code in RUNNERS.items():
            done = run(code, "--help")
            listed = [line for line in done.stdout.splitlines() if line.split()[:1] == ["uring"]]
            self.assertEqual(len(listed), 1, f"{name}: {done.stdout}{done.stderr}")

    @slow
    def test_listing_imports_no_service(self) -> None:
        """To be listed, nothing of uring is imported, and no reactor."""
        done = run(
            "import sys\n"
            "from twisted.plugin import getPlugins\n"
            "from twisted.application.service import IServiceMaker\n"
            "names = [plugin.tapname for plugin in getPlugins(IServiceMaker)]\n"
            "assert names.count('uring') == 1, names\n"
            "loaded = [m for m in sys.modules if m.startswith('uring') or m.endswith('.reactor')]\n"
            "assert not loaded, loaded\n"
        )
        self.assertEqual(done.returncode, 0, done.stderr)

    @slow
    def test_node_imports_no_slow_module_that_it_does_not_use(self) -> None:
        done = run(
            "import sys\n"
            "from uring.server import plugin\n"
            "options = plugin.Options()\n"
            "options.parseOptions([])\n"
            "plugin.makeService(options)\n"
            "slow = {'automat', 'google.protobuf', 'pycparser', 'uring.server.api.etcd'}\n"
            "assert not slow & sys.modules.keys(), slow & sys.modules.keys()\n"
        )
        self.assertEqual(done.returncode, 0, done.stderr)

    @slow
    def test_help_begins_with_the_options_that_form_a_cluster(self) -> None:
        for name, code in RUNNERS.items():
            done = run(code, "uring", "--help")
            self.assertEqual(done.returncode, 0, done.stderr)
            before, _, after = done.stdout.partition("Example")
            self.assertEqual(LISTED.findall(before), ["endpoint", "peer", "id", "bootstrap"], name)
            self.assertIn("/node/2", after)

    def test_help_lists_every_option_once(self) -> None:
        parser = Options()
        accepted = {parser.synonyms[each.rstrip("=")] for each in parser.longOpt}
        self.assertEqual(sorted(LISTED.findall(parser.getUsage())), sorted(accepted))

    def test_help_fits_the_terminal_and_shows_defaults(self) -> None:
        text = Options().getUsage(80)
        self.assertLessEqual(max(map(len, text.splitlines())), 80)
        self.assertRegex(text, r"-i, --id= +ID of this node \[default: 1\]")

    def test_the_nodes_in_the_help_example_have_valid_options(self) -> None:
        first, second = Options(), Options()
        lines = re.findall(r"twistd .* uring (.*)", first.getUsage())
        for parser, line in zip((first, second), lines, strict=True):
            parser.parseOptions(line.split())
        self.assertTrue(first.settings.bootstrap)
        self.assertEqual(second.settings.peers, (first.settings.endpoint,))

    @slow
    def test_bad_option_ends_the_process(self) -> None:
        """A refused option ends either runner with a code that is not 0, and says what to write."""
        for name, code in RUNNERS.items():
            before = ["-n", "--pidfile="] if name == "twistd" else []
            done = run(code, *before, "uring", "-i", "0")
            self.assertNotEqual(done.returncode, 0, name)
            self.assertIn("--id=N with N from 1", done.stdout + done.stderr, name)
