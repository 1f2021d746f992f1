"""Locks, semaphores and elections, each implemented as a queue with one leased key per process.

Start with ``lock.py``.  ``queue.py`` implements waiting in the queue.
:mod:`uring.core.recipes.locks` defines the key layout and decides who holds a lock.
"""
