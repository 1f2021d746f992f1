"""The list of other libraries' private parts is complete, and a missing part is reported."""

import ast
import re
import subprocess
import sys
from importlib.metadata import version
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from contrib import SOURCE
from tests.integrations.django.manage import ProjectTestCase
from tests.selection import slow
from uring.integrations import private_parts
from uring.integrations.private_parts import Attribute, Marker, Part, Variable

LIST = Path(private_parts.__file__)
PARTS = [each for each in vars(private_parts).values() if isinstance(each, Part)]
DOCUMENTED = {"_default_manager", "_fields", "_make", "_replace", "_current_frames"}
"""Public names of Django's models, of named tuples and of ``sys``."""
FOLDERS = {
    "Django": "django",
    "psycopg-pool": "django",
    "SQLAlchemy": "sqlalchemy",
    "celery": "celery",
    "django-celery-beat": "celery",
}
"""Where each library's objects are used.  Elsewhere, a name such as ``pool`` means another."""
PUBLIC_METHODS = {"close", "commit", "get_bind"}
"""Only replacing these methods is unsupported.  Anyone may call them."""


def is_private(name):
    return bool(re.fullmatch(r"_+[a-zA-Z]\w*", name)) and not name.endswith("__")


def is_on_self(node):
    return ast.unparse(node.value) in ("self", "cls", "super()")


def defined_names(tree):
    """Yield the names of the methods and attributes that the classes in ``tree`` define."""
    for owner in ast.walk(tree):
        for node in ast.walk(owner) if isinstance(owner, ast.ClassDef) else ():
            match node:
                case ast.FunctionDef(name=name) | ast.AsyncFunctionDef(name=name):
                    yield name
                case ast.Name(id=name, ctx=ast.Store()):
                    yield name
                case ast.Attribute(attr=name, ctx=ast.Store()) if is_on_self(node):
                    yield name


def used_names(tree):
    """Yield each name that may refer to another object's attribute, or to a library's module."""
    for node in ast.iter_child_nodes(tree):
        match node:
            case ast.If(test=ast.Name(id="TYPE_CHECKING")):
                continue
            case ast.Attribute(attr=name):
                yield name
            case ast.Constant() if isinstance(tree, ast.JoinedStr):  # such as a table's suffix
                continue
            case ast.Constant(value=str(name)) if is_private(name):
                yield name
            case ast.Call(
                func=ast.Name(id="getattr" | "hasattr" | "setattr"),
                args=[_, ast.Constant(value=str(name)), *_],
            ):
                yield name
            case ast.alias(name=name) | ast.ImportFrom(module=str(name)):
                yield from filter(is_private, name.split("."))
        yield from used_names(node)


def foreign_names(tree, own, listed):
    """Return the private names that are not ``own``, and the ``listed`` ones that are used."""
    used = set(used_names(tree))
    return {name for name in used - own if is_private(name)} | (used & listed)


class SourceTests(SynchronousTestCase):
    @slow
    def test_integrations_use_private_parts_only_through_the_list(self):
        paths = set(LIST.parent.rglob("*.py")) - {LIST}
        trees = {path: ast.parse(path.read_text("utf-8")) for path in paths}
        own = {name for tree in trees.values() for name in defined_names(tree)} | DOCUMENTED
        # The Django project's client extends the client's context.
        context = ast.parse((LIST.parents[1] / "client" / "context.py").read_text("utf-8"))
        own.update(defined_names(context))
        wrong = []
        for path, tree in trees.items():
            place = path.relative_to(LIST.parent)
            listed = {each.name for each in PARTS if FOLDERS.get(each.library) == place.parts[0]}
            found = foreign_names(tree, own, listed - PUBLIC_METHODS)
            wrong += [f"{place} uses {name}" for name in found]
        self.assertEqual(wrong, [])

    def test_each_form_of_use_is_found(self):
        for source in (
            "pool._secret = 1",
            "class A(B):\n def f(self): return self._secret",
            "getattr(pool, '_secret', None)",
            "vars(error).pop('_secret')",
            "from library import _secret",
            "from library._secret import name",
            "connection.undocumented",
            "hasattr(connection, 'undocumented')",
        ):
            tree = ast.parse(source)
            found = foreign_names(tree, set(defined_names(tree)), {"undocumented"})
            self.assertEqual(len(found), 1, source)

    @slow
    def test_list_imports_no_library(self):
        libraries = "celery", "django", "flask", "kombu", "psycopg_pool", "sentry_sdk", "sqlalchemy"
        program = (
            f"import sys; sys.path.insert(0, {str(SOURCE)!r}); import {private_parts.__name__}; "
            f"print(sorted(sys.modules.keys() & {libraries}))"
        )
        self.assertEqual(subprocess.check_output([sys.executable, "-c", program]).strip(), b"[]")


class ReportTests(SynchronousTestCase):
    def setUp(self):
        self.warning = self.enterContext(mock.patch.object(private_parts.log, "warning"))
        # Each test has its own purpose, because equal parts share their one warning.
        self.arguments = "attrs", "Owner", "_gone", f"pass {self.id()}"
        self.message = (
            f"uring cannot pass {self.id()}, because attrs {version('attrs')} has no Owner._gone; "
            "upgrade uring, or install an earlier version of that library"
        )

    def test_missing_part_that_is_required_raises_with_the_version(self):
        attribute = Attribute(*self.arguments)
        for use in (
            lambda: attribute.get(self),
            lambda: attribute.set(self, 1),
            Marker(*self.arguments, module="attrs").require,
            Marker(*self.arguments, module="attrs.gone").require,
        ):
            self.assertEqual(str(self.assertRaises(RuntimeError, use)), self.message)

    def test_missing_attribute_that_is_optional_warns_once(self):
        attribute = Attribute(*self.arguments)
        self.assertEqual([attribute.find(self), attribute.find(self)], [None, None])
        self.warning.assert_called_once_with("%s", self.message)

    def test_missing_marker_that_is_optional_warns_once(self):
        marker = Marker(*self.arguments, module="attrs")
        marker.check()
        marker.check()
        self.warning.assert_called_once_with("%s", self.message)

    def test_variable_counts_only_in_its_owner(self):
        for owner, name, is_present in (
            ("ReportTests", "is_present", True),
            ("ReportTests.setUp", "self", True),
            ("ReportTests.setUp", "is_present", False),
            ("Report", "self", False),
        ):
            variable = Variable("attrs", owner, name, self.id(), module=__name__)
            self.assertEqual(variable.check(), is_present, (owner, name))


class LibraryTests(ProjectTestCase):
    @slow
    def test_installed_libraries_have_every_part_and_a_missing_one_is_reported(self):
        self.manage("tests.integrations.cases_private_parts", module="unittest")
