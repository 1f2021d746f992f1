"""Jobs that run at fixed times, once for all processes that offer to run them.

Start with ``schedule.py``, the recipe.  ``timetable`` computes due times, ``state`` is what the
cluster stores, ``scheduler`` has the lease and the watch that the schedules of a client share, and
``control`` changes a schedule from outside.  docs/RECIPES.md describes the keys.
"""
