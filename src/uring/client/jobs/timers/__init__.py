"""Timers: jobs that any process can set or cancel at run time.

Start with ``timers.py``.  :mod:`uring.recipes.timers` defines the stored keys and values.
"""
