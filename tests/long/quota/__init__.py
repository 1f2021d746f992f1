"""Tests of jobs that fail en masse, and of a full cluster: ``tox -e long -- quota``.

Read ``__main__.py`` first.
"""
