"""Tests of real worker processes that share partitions: ``tox -e long -- partitions``.

Each worker logs the periods in which it was certain that it owned a partition. Two workers' periods
must never overlap for the same partition. tests/long/README.md describes the timed scenarios. The
other scenarios are:

- ``join``: when a worker joins or leaves, as few partitions as possible may move, and the others
  must not be interrupted.
- ``crashing``: one worker is killed every two seconds. After its second crash, its restarts must
  not disturb other workers.
- ``faults``: workers, witnesses and the leader are killed, paused and disconnected, and clocks jump
  back at random. The ``--faults`` option sets the number of faults. A database must reject late
  writes from a partition's previous owners. The run also fails if it never provokes a late write or
  a load-balancing move; in that case, lower ``--rate``.
"""
