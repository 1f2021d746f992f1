"""The keys of schedules, their values, and the rules by which these change.

Start with ``state.py``.  :mod:`uring.client.jobs` runs the jobs.
"""
