"""Timers, which any process sets, and which the workers of their set run when they are due.

Start with ``timers.py``, which sets and cancels them.  ``worker.py`` claims and runs them, and
``upcoming.py`` follows the beginning of the index.  The keys are in :mod:`uring.recipes.timers`,
and the rules for calling a job in :mod:`uring.client.schedules`.
"""
