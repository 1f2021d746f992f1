"""Notices that a database or the cluster went back in time.

Each database and set has a *pair* of counters: a row of the fence table, and a key.  A *step*
raises the row by one, and then the key.  Start with ``pairs.py``, which has the rule.  Sets are
named as in the outbox: with the prefix, and assignment sets by ``outbox_name``.
"""
