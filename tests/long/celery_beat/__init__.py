"""Tests of real Celery beat and worker processes, with Redis and PostgreSQL: ``tox -e celery``.

The run has four parts:

- ``schedule`` uses ``-S uring``, and kills the beat that is sending a task, ``--kills`` times.
  Another beat must retry within a second, with the same task ID. SIGTERM must cause no duplicates,
  and beats must be able to start while the broker or cluster is down.
- ``failover`` uses ``-S uring.database``, and kills and pauses the active beat. After a kill,
  another beat must take over within two seconds. No task may be skipped, and only an interrupted
  send may cause a duplicate.
- ``comparison`` checks that uring sends the same tasks at the same times as ``DatabaseScheduler``,
  for every type of schedule.
- ``delayed`` makes 2,000 delayed tasks wait longer than the visibility timeout while workers
  restart. One task in ten is cancelled, and the rest must run exactly once. For comparison, the run
  counts the duplicates that Celery's ``countdown`` option causes.
"""

import os
import time


def log(kind, *words):
    """Write an event of a task for ``Deployment.events``."""
    with open(os.environ["TASK_LOG"], "a") as file:
        file.write(f"{kind} {os.getpid()} {time.time()} {' '.join(words)}\n")
