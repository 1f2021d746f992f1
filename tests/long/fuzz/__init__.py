"""Fuzz tests for every decoder: ``tox -e fuzz``.

A decoder must raise only its own error types, and any input that it accepts must survive a round
trip. The long run uses atheris, whereas ``bin/test --all`` tries only a few hundred inputs.
"""
