"""The job engine, which runs each due job in exactly one process.

Start with ``claim.py``, in which a process claims a run and records its outcome.  ``execution.py``
calls the user's function.  The retry rules are in :mod:`uring.recipes.retry_and_crash_rules`,
because nodes use them too.  The ``schedules`` and ``timers`` packages only decide which jobs are
due and how they are stored.
"""
