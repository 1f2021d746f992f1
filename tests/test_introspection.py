"""Editors, mocks and ``help()`` can introspect the whole documented API.

``inspect.signature`` evaluates annotations.  That fails if one uses a name that is imported only
for type checking, or that a method hides, as ``Timers.list`` hides ``list``.  The module then needs
``from __future__ import annotations``.
"""

import inspect
import pkgutil
import pydoc
from importlib import import_module

from twisted.trial.unittest import SynchronousTestCase

from docs.generate.api.contents import PAGES
from tests.compat.surface import MODULES
from tests.releases.catalog import API_RECORD
from tests.selection import slow


def documented_names():
    """Yield the names that the API pages describe, that are exported, or that were released."""
    for sections in PAGES.values():
        for names in sections.values():
            yield from names
    for module in MODULES:
        yield from (f"{module}:{name}" for name in getattr(import_module(module), "__all__", ()))
    for line in API_RECORD.read_text().splitlines():
        if line.startswith("python "):
            yield line.split()[1].partition("(")[0]


def documented_objects():
    """Return each documented module, class and function, with one of its names."""
    found = {}
    for name in documented_names():
        value = pkgutil.resolve_name(name)
        if inspect.ismodule(value) or inspect.isclass(value) or inspect.isroutine(value):
            found[value] = name
    return found


def callables(value):
    """Yield a function, or a class and all the methods that uring defines for it.

    Private methods count too, because ``unittest.mock.create_autospec`` inspects them.
    """
    if inspect.isroutine(value):
        yield value
    elif inspect.isclass(value):
        if inspect.isfunction(value.__init__) or not issubclass(value, (BaseException, dict)):
            yield value  # a builtin constructor has no signature
        for _, member in inspect.getmembers_static(value):
            function = member.fget if isinstance(member, property) else inspect.unwrap(member)
            if inspect.isfunction(function) and (function.__module__ or "").startswith("uring"):
                yield function


def signature_problem(function):
    try:
        signature = inspect.signature(function)
    except Exception as error:
        return repr(error)
    annotations = [each.annotation for each in signature.parameters.values()]
    for each in (*annotations, signature.return_annotation):
        if inspect.isfunction(each) or isinstance(each, property):
            return f"an annotation refers to the member {each!r}"
    return None


class IntrospectionTests(SynchronousTestCase):
    def test_every_public_callable_has_a_signature(self):
        functions = {each for value in documented_objects() for each in callables(value)}
        self.assertGreater(len(functions), 500)
        problems = [
            f"{each.__module__}:{each.__qualname__}: {problem}"
            for each in functions
            if (problem := signature_problem(each))
        ]
        self.assertEqual(sorted(problems), [])

    @slow
    def test_help_describes_every_public_object(self):
        for value, name in documented_objects().items():
            text = pydoc.render_doc(value, renderer=pydoc.plaintext)
            self.assertIn(value.__name__, text, name)
            if inspect.isfunction(value):  # pydoc shows this if it cannot get the signature
                self.assertNotIn(f"{value.__name__}(...)", text.splitlines(), name)
