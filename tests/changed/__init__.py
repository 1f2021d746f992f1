"""Chooses the tests for ``bin/test --changed``.

``diff`` asks git for the changes, ``source`` reads Python files, and ``rules`` chooses the tests.

A renamed file counts under both names.  The tests always run in the working tree.
"""
