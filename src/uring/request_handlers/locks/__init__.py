"""Requests for locks, semaphores and elections.

Start with ``lock_holders.py``.  The wait for a lock is in ``websocket/locks.py``.
"""
