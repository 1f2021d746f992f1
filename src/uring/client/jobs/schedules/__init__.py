"""Schedules: recurring jobs that are declared in the program's code.

Start with ``runner.py``.  :mod:`uring.core.recipes.schedules` defines the stored keys and values.
"""
