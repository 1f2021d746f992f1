"""The rules that tie jobs, locks and timers to the transactions of PostgreSQL and SQLite.

They are written once, as blocking code.  Django and SQLAlchemy each supply a ``Backend``.

Start with ``backend.py``.  ``fence_table.py`` has the rules by which the database commits a run
once and refuses stale holders, and ``outbox_relay.py`` those by which committed timers reach the
cluster.
"""
