"""Rules for the code of the tests themselves."""

import ast
import re

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.selection import slow

IMPORT = re.compile(
    r"\bfrom (?:tests\b|\.)[\w.]* import (?:\([^)]*|[\w, ]+)"  # the names may take several lines
    r"|\bimport tests\.[\w., ]+"
)
"""It searches text instead of a syntax tree, because many programs are in strings."""
TEST_MODULE = re.compile(r"\b(?:test|cases)_\w+")

WAITING_CALL = re.compile(
    r"\b(subprocess\.(run|call|check_\w+)|communicate|urlopen|create_connection|settimeout|addTimeout"
    r"|asyncio\.(timeout|wait_for))$"
)
"""Calls that wait in real time.  A name such as ``wait`` can also advance a simulated clock."""
MAY_HAVE_A_TIMEOUT = re.compile(r"imeout( = |=|\()[1-9]|wait_for\(|create_connection\(")
"""Parsing every module would take seconds."""


def imported_test_modules(text):
    return [name for statement in IMPORT.findall(text) for name in TEST_MODULE.findall(statement)]


def literal_timeouts(text):
    """Return their line numbers.  A timeout below one second is meant to elapse, and is ignored."""
    if not MAY_HAVE_A_TIMEOUT.search(text):
        return []
    return [
        value.lineno
        for node in ast.walk(ast.parse(text))
        for value in possible_timeouts(node)
        if isinstance(value, ast.Constant)
        and type(value.value) in (int, float)
        and value.value >= 1
    ]


def possible_timeouts(node):
    if isinstance(node, ast.ClassDef):
        assignments = [each for each in node.body if isinstance(each, ast.Assign)]
        return [each.value for each in assignments if ast.unparse(each.targets[0]) == "timeout"]
    if isinstance(node, ast.Call) and WAITING_CALL.search(ast.unparse(node.func)):
        return node.args + [each.value for each in node.keywords if each.arg == "timeout"]
    return []


class TimeoutTests(SynchronousTestCase):
    @slow
    def test_no_test_module_has_a_literal_timeout(self):
        found = [
            f"{path.relative_to(ROOT)}:{line}"
            for path in (ROOT / "tests").rglob("*.py")
            if TEST_MODULE.fullmatch(path.stem)
            for line in literal_timeouts(path.read_text("utf-8"))
        ]
        advice = "use WAIT_SECONDS or TEST_SECONDS, or name the time if it is the test's subject"
        self.assertEqual(found, [], f"{found}: {advice}")

    def test_only_literal_timeouts_of_a_second_or_more_are_found(self):
        for form in (
            "class Tests(TestCase): timeout = {}",
            "subprocess.run(words, check=True, timeout={})",
            "connection.settimeout({})",
            "asyncio.wait_for(event.wait(), {})",
        ):
            self.assertEqual(literal_timeouts(form.format(5)), [1])
            self.assertEqual(literal_timeouts(form.format(0.1)), [])
            self.assertEqual(literal_timeouts(form.format("2 * WAIT_SECONDS")), [])


class ImportTests(SynchronousTestCase):
    @slow
    def test_nothing_imports_a_test_module(self):
        """trial runs an imported test case again, and ``--changed`` misses the importing module."""
        found = [
            f"{path.relative_to(ROOT)} imports {name}"
            for folder in ("bench", "bin", "codegen", "contrib", "docs", "tests")
            for path in (ROOT / folder).rglob("*.py")
            for name in imported_test_modules(path.read_text("utf-8"))
        ]
        self.assertEqual(found, [], f"{found}: move the shared code to a module without tests")

    def test_each_form_of_import_is_found(self):
        for form in (
            "import tests.shop.{}",
            "from tests.shop.{} import Cart",
            "from tests import {} as cart",
            "from tests.shop import (\n    base,\n    {},\n)",
            "from .{} import Cart",
            "PROGRAM = 'import sys; from tests.{} import Cart'",
        ):
            self.assertEqual(imported_test_modules(form.format("test_cart")), ["test_cart"])
            self.assertEqual(imported_test_modules(form.format("latest_cart")), [])
