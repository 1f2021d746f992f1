"""Runs ``examples/events`` under faults: ``tox -e long -- events``.  Read ``__main__.py`` first."""
