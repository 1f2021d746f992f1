"""Chooses the tests for ``bin/test --changed``.  docs/internals/testing.md lists the rules.

``diff`` asks git for the changes, ``source`` reads Python files, and ``rules`` chooses the tests.
"""
