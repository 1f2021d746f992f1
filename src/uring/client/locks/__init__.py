"""Locks, semaphores and elections: a queue of keys, each under the lease of one process.

Start with ``lock.py``.  ``queue.py`` has the wait for a turn, and :mod:`uring.recipes.locks` the
keys and the rule for who holds a lock.
"""
