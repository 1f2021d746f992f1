"""Rules for the code of the tests themselves."""

import re

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT

IMPORT = re.compile(
    r"\bfrom (?:tests\b|\.)[\w.]* import (?:\([^)]*|[\w, ]+)"  # the names may take several lines
    r"|\bimport tests\.[\w., ]+"
)
"""It searches text instead of a syntax tree, because many programs are in strings."""
TEST_MODULE = re.compile(r"\b(?:test|cases)_\w+")


def imported_test_modules(text):
    return [name for statement in IMPORT.findall(text) for name in TEST_MODULE.findall(statement)]


class ImportTests(SynchronousTestCase):
    def test_nothing_imports_a_test_module(self):
        """trial runs an imported test case again, and ``--changed`` misses the importing module."""
        found = [
            f"{path.relative_to(ROOT)} imports {name}"
            for folder in ("bench", "bin", "contrib", "docs", "tests")
            for path in (ROOT / folder).rglob("*.py")
            for name in imported_test_modules(path.read_text("utf-8"))
        ]
        self.assertEqual(found, [], "move the shared code to a module without tests")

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
