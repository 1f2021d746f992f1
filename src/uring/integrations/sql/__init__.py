"""Ties jobs, locks and timers to PostgreSQL and SQLite transactions.

The logic is written once, as blocking code.  Django and SQLAlchemy each supply a ``Backend`` that
gives it access to their connections.

Start with ``backend.py``.  ``fence_table.py`` ensures that each run commits only once, and that
previous lock holders are rejected.  ``outbox.py`` introduces the transactional outbox, which
delivers committed timer and item changes to the cluster, and defines its terms.
"""
