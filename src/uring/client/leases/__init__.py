"""Leases, by which a process keeps its locks, jobs, keys and vnodes only while it is alive.

Start with ``renewal.py``, which keeps a lease alive, and notices its loss.  ``abandoned.py``
revokes those that could not be revoked in time.  ``session.py`` keeps a key on a lease, and
``fencing.py`` guards a holder's writes in case it has lost its lease unnoticed.
"""
