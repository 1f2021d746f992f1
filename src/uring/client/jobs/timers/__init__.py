"""Timers: jobs that any process sets or cancels at run time.

Start with ``timers.py``.  The stored keys and values are in :mod:`uring.recipes.timers`.
"""
