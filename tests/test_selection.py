"""The division of the tests into quick and slow ones."""

import os
import subprocess
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st
from twisted.trial.runner import ErrorHolder
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import FEW_EXAMPLES_VARIABLE, belongs_to, is_slow, property_test, slow
from tests.support.programs import environment, python
from tests.support.properties import FEW_EXAMPLES, examples


def example(mark_class=False, mark_method=False):
    class Example(SynchronousTestCase):
        def test_one(self):
            pass

    if mark_class:
        slow(Example)
    if mark_method:
        slow(Example.test_one)
    return Example("test_one")


def parts_of(test):
    return [part for part in ("quick", "slow", "all") if belongs_to(part, test)]


class SelectionTests(SynchronousTestCase):
    def test_slow_marks_a_class_or_a_method(self):
        self.assertFalse(is_slow(example()))
        self.assertTrue(is_slow(example(mark_class=True)))
        self.assertTrue(is_slow(example(mark_method=True)))

    def test_module_that_cannot_be_imported(self):
        """The default run reports it, even if its tests are slow."""
        holder = ErrorHolder("tests.broken", (ImportError, ImportError(), None))
        self.assertFalse(is_slow(holder))

    def test_ordinary_test_is_either_quick_or_slow(self):
        self.assertEqual(parts_of(example()), ["quick", "all"])
        self.assertEqual(parts_of(example(mark_method=True)), ["slow", "all"])

    def test_property_test_is_in_both_parts(self):
        class Example(SynchronousTestCase):
            @given(st.none())
            def test_given(self, value):
                pass

            @property_test
            def test_marked(self):
                pass

        for name in ("test_given", "test_marked"):
            self.assertEqual(parts_of(Example(name)), ["quick", "slow", "all"])

    def test_only_the_quick_part_has_few_examples(self):
        for value, expected in (("1", FEW_EXAMPLES), ("", 200)):
            with patch.dict(os.environ, {FEW_EXAMPLES_VARIABLE: value}):
                self.assertEqual(examples(200), expected)

    def test_child_process_imports_neither_hypothesis_nor_twisted_to_wait(self):
        command = python("-c", "import sys, tests.support.waiting; print(*sys.modules)")
        modules = subprocess.check_output(command, env=environment(self.mktemp()), text=True)
        self.assertEqual({"hypothesis", "twisted"}.intersection(modules.split()), set())
