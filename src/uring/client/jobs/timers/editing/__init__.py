"""Sets and cancels timers on behalf of the program.

Start with ``changes.py``.  Triggers, retries and pauses are in
:mod:`uring.core.recipes.job_actions`, because nodes perform them too.
"""
