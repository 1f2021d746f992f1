"""The division of the tests into quick and slow ones."""

from __future__ import annotations

from twisted.trial.runner import ErrorHolder
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import all_tests, enclosing_names, is_slow, listed_names, slow


def example(mark_class=False, mark_method=False):
    class Example(SynchronousTestCase):
        def test_one(self):
            pass

    if mark_class:
        slow(Example)
    if mark_method:
        slow(Example.test_one)
    return Example("test_one")


class SelectionTests(SynchronousTestCase):
    def test_decorator(self):
        self.assertFalse(is_slow(example(), set()))
        self.assertTrue(is_slow(example(mark_class=True), set()))
        self.assertTrue(is_slow(example(mark_method=True), set()))

    def test_list(self):
        """A name in the list stands for all tests below it, and not for longer names."""
        test = example()
        class_name = test.id().removesuffix(".test_one")
        for name in ("tests", __name__, class_name, test.id()):
            self.assertTrue(is_slow(test, {name}), name)
        for name in ("tests.test_sel", f"{class_name}.test", f"{test.id()}_more"):
            self.assertFalse(is_slow(test, {name}), name)

    def test_module_that_cannot_be_imported(self):
        """The default run reports it, even if its tests are slow."""
        holder = ErrorHolder("tests.broken", (ImportError, ImportError(), None))
        self.assertFalse(is_slow(holder, {"tests.broken"}))

    @slow
    def test_list_is_current(self):
        """A slow test that was renamed would otherwise become part of the default run."""
        existing = set().union(*(enclosing_names(test.id()) for test in all_tests()))
        self.assertEqual(listed_names() - existing, set(), "correct these names in tests/slow.txt")
