"""Drills for the backup of a ring's files, with real processes: ``tox -e long -- backups``.

Each vnode has five tenants: SQLite with WAL and a connection for each request, the same with a
long-lived connection, SQLite without WAL, a plain file, and a set of files that belong together.
The workers record every write in a journal.  Each restored tenant must have a state that it really
had, with every write from before the time that this restore, or any earlier one, has reported.

- ``situations``: long transactions across checkpoints, a vnode that returns, the same after its
  previous owner's states were pruned, a long read, and tenants that are deleted and created again.
- ``drill``: for each seed, vnodes move and return under load, workers are killed and paused, and
  disks are lost, and restored or loaded by order, while the backup is pruned and restored
  constantly.  A rollback follows, and a recovery with a damaged patch.  A seed fixes the order of
  the faults, but not their timing.  Smaller chunks give these small databases patches.
- ``planted``: the workers run a copy of the source with one bug, which the comparison must find.
  The same steps must pass without it.
- ``power``: the backup's disk loses power, is full, and is read-only.  A worker's disk loses
  power during an order, and is full.  It needs root and loop devices.
- ``uploads``: one vnode gets 100 uploads a second, and a slow one.  The backup must stay current,
  and each restored row must have its file.
- ``mixed``: workers of this checkout and of the latest release exchange vnodes, and are upgraded
  one by one.  The commands of both releases restore their backup.  It needs git's history, as
  does the next one.
- ``claims``: restored copies of the cluster have production's ``backup=``, and must not write
  there.  After the loss of the cluster, each documented recovery must end with a working backup.
- ``orders``: one command recovers a machine, a site or a tenant, despite further faults.  To run
  single cases: ``python -m tests.long.backups.orders.cases CASE...``.

These use a folder.  The package ``buckets`` is a run of its own, which reuses them with a bucket.

``worker.py`` and ``asgi_worker.py`` are the service, ``tenants.py`` has its files, and
``breakpoints.py`` pauses it at chosen steps.  ``site.py`` starts the processes, ``load.py`` has the
clients, and ``restores.py`` compares restored files with ``history.py``.  ``edits.py`` changes a
copy of the source.
"""

RING = "tenants"
VNODES = 6
LONG_TTL_SECONDS = 30
"""For the steps in which no lease may expire."""
