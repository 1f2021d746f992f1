"""Jobs that run at fixed times, once for all processes that offer to run them.

Start with ``schedule.py``, the recipe: wait until a run is due, claim it, call the job, record it.

- :mod:`uring.recipes.schedules` has the due times, and what the cluster stores.
- ``scheduler`` has the lease and the watch that the schedules of a client share.  ``turns`` spreads
  them over the processes, and ``writes`` joins their transactions.
- ``control`` changes a schedule from outside.
"""
