"""Tests of items that commit with Django and SQLAlchemy, under faults: ``tox -e long -- items``.

Read ``__main__.py`` first.  The faults and the frameworks' adapters are those of ``outbox``.
"""
