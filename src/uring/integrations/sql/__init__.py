"""Ties jobs, locks and timers to PostgreSQL and SQLite transactions.

The logic is written once, as blocking code.  Django and SQLAlchemy each supply a ``Backend`` for
it.

Start with ``backend.py``.  ``fence_table.py`` ensures that each run commits only once, and that
previous lock holders are rejected.  ``outbox_relay.py`` delivers committed changes of timers and
items to the cluster.
"""
