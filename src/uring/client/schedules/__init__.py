"""Jobs that run at fixed times, once for all processes that offer to run them.

Start with ``schedule.py``, the recipe: wait until a run is due, claim it, call the job, record it.
The keys and the state that the cluster stores are in :mod:`uring.recipes.schedules`.

- ``scheduler`` has the watch and the offers that the schedules of a client share, and ``turns``
  spreads them over the processes.
- ``control`` changes a schedule from outside.
- ``external`` stores the schedules whose due times Celery computes.

:mod:`uring.client.timers` shares the other modules:

- ``run`` is what a job gets.  ``job`` calls it within its time limit, and ``company`` knows which
  jobs run side by side.
- ``service`` starts and stops.  ``presence`` has the lease, and ``writes`` joins transactions.
- ``timetable`` checks the arguments that say when a job is due.
"""
