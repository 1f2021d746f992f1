"""Rules for the code of uring and of its tests that no linter checks."""

import ast
import errno
import os
import re
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT
from tests.selection import slow
from uring.utils.system.file_checks import exists, is_dir, is_file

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


SOURCE = ROOT / "src/uring"
DATA_PACKAGES = ("cli", "client/ring_files", "raft_node", "server")
HIDES_ERRORS = re.compile(r"\bos\.path\.(l?exists|isfile|isdir)\b|\.(exists|is_file|is_dir)\(")
ONLY_WORDING = "only a message depends on it"
NO_DATA = "it is not a user's data"
MAY_HIDE_ERRORS = {
    "cli/commands/run.py:require_executable": ONLY_WORDING,
    "cli/doctor/local_node.py:_disk": "it looks for the nearest folder that can be inspected",
    "cli/init/compose.py:_checkout": NO_DATA,
    "cli/manual.py:pages": NO_DATA,
    "cli/one_machine/node_program.py:report_when_ready": "the node has the directory open",
    "cli/one_machine/placement.py:_fate": ONLY_WORDING,
    "cli/restore_target.py:search": "unreadable neighbours are no candidates",
    "cli/settings_file.py:read": "after sudo, HOME can be another user's",
    "client/ring_files/backups/child_process/sqlite_copies.py:_check": ONLY_WORDING,
    "client/ring_files/backups/shared/location.py:locate": "it refuses if it cannot tell",
    "client/ring_files/backups/shared/stores.py:_reading": ONLY_WORDING,
    "client/ring_files/folders/root.py:mark": ONLY_WORDING,
    "client/ring_files/folders/swapping.py:_find_set_aside": ONLY_WORDING,
    "raft_node/store/directory.py:has_format_1": "an unreadable folder 'log' is somebody else's",
    "raft_node/store/fixed_files.py:_has_log": "it then lists the directory",
    "server/recovery/restore.py:_check_private_directory": "systemd lets only root look there",
    "server/run_as_owner.py:reachable": "the error follows when the directory is used",
    "server/start_command.py:twist_uring": NO_DATA,
    "server/startup_checks.py:_existing": "it looks for the nearest folder that can be inspected",
}


def hiding_functions(text):
    """Return the names of the innermost functions that have such a check."""
    # os.DirEntry's methods hide only a missing file.
    lines = [
        number
        for number, line in enumerate(text.splitlines(), 1)
        if HIDES_ERRORS.search(re.sub(r"\bentry\.is_|#.*|``.*``", "", line))
    ]
    nodes = ast.walk(ast.parse(text)) if lines else ()
    functions = [it for it in nodes if isinstance(it, ast.FunctionDef | ast.AsyncFunctionDef)]
    return {
        next((it.name for it in reversed(functions) if it.lineno <= line <= it.end_lineno), "")
        for line in lines
    }


class ExistenceTests(SynchronousTestCase):
    """The standard library's checks return False for every error, such as EACCES or ESTALE."""

    def test_only_exempt_functions_take_an_error_for_a_missing_file(self):
        found = {
            f"{path.relative_to(SOURCE).as_posix()}:{name}"
            for package in DATA_PACKAGES
            for path in (SOURCE / package).rglob("*.py")
            for name in hiding_functions(path.read_text("utf-8"))
        }
        advice = "use exists, is_file or is_dir of uring.utils.system.file_checks"
        self.assertEqual(sorted(found - MAY_HIDE_ERRORS.keys()), [], advice)
        self.assertEqual(sorted(MAY_HIDE_ERRORS.keys() - found), [], "remove these exemptions")

    def test_each_form_of_the_check_is_found(self):
        for form in ("a.exists()", "(a / b).is_dir()", "map(os.path.isfile, a)"):
            self.assertEqual(hiding_functions(f"def outer():\n def inner(): {form}"), {"inner"})
        self.assertEqual(hiding_functions("exists(a) or entry.is_file()  # not a.exists()"), set())

    def test_our_checks_are_false_for_a_missing_file_and_raise_for_other_errors(self):
        for check in (exists, is_file, is_dir):
            self.assertFalse(check(self.mktemp()))
            self.assertFalse(check(f"{__file__}/below"))
            self.assertFalse(check("longer than any name" * 20))
            with mock.patch.object(os, "stat", side_effect=OSError(errno.EIO, "I/O error")):
                self.assertRaises(OSError, check, __file__)
