"""The keys of schedules, their values, and the rules by which these change.

Start with ``state.py``.  ``timetable.py`` computes due times, ``attempts.py`` has the rules for bad
jobs, ``keys.py`` has the names of the keys, and ``views.py`` has what the API shows.
:mod:`uring.client.schedules` runs the jobs.
"""
