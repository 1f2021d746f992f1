"""Schedules: jobs that are written in the program, and are due at fixed times.

Start with ``runner.py``.  The stored keys and values are in :mod:`uring.recipes.schedules`.
"""
