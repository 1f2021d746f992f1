"""The job engine, which runs each due job in one process.

Start with ``claim.py``, by which a process gets a run and records its outcome, and
``execution.py``, which calls the user's function.  The retry rules are in
:mod:`uring.recipes.retry_rules`, because the nodes use them too.  ``schedules`` and ``timers`` only
decide what is due, and what is stored.
"""
