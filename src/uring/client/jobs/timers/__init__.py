"""Timers: jobs that any process can set or cancel at run time.

Start with ``timers.py`` for the API, or with ``worker.py`` for how timers run.
:mod:`uring.core.recipes.timers` defines the stored keys and values.
"""
