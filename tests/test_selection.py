"""The division of the tests into quick and slow ones."""

from __future__ import annotations

from twisted.trial.runner import ErrorHolder
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import is_slow, slow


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
    def test_slow_marks_a_class_or_a_method(self):
        self.assertFalse(is_slow(example()))
        self.assertTrue(is_slow(example(mark_class=True)))
        self.assertTrue(is_slow(example(mark_method=True)))

    def test_module_that_cannot_be_imported(self):
        """The default run reports it, even if its tests are slow."""
        holder = ErrorHolder("tests.broken", (ImportError, ImportError(), None))
        self.assertFalse(is_slow(holder))
