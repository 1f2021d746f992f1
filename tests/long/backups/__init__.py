"""Drills for the backup of a ring's files, with real processes: ``tox -e long -- backups``.

Each vnode has five tenants: SQLite with WAL and a connection for each request, the same with a
long-lived connection, SQLite without WAL, a plain file, and a set of files that belong together.
The workers record every write in a journal.  Each restored tenant must have a state that it really
had, with every write from before the time that this restore, or any earlier one, has reported.

- ``situations``: long transactions across checkpoints, a vnode that returns, the same after its
  previous owner's states were pruned, a long read, and tenants that are deleted and created again.
- ``drill``: for each seed, vnodes move and return under load, workers are killed and paused, and
  disks are lost and restored, while the backup is pruned and restored constantly.  A seed fixes
  the order of the faults, but not their timing.
- ``planted``: the workers run a copy of the source with one bug, which the comparison must find.
  The same steps must pass without it.
- ``power``: the backup's disk loses power, is full, and is read-only.  It needs root and loop
  devices.

``worker.py`` is the service, ``tenants.py`` has its files, and ``breakpoints.py`` pauses it at
chosen steps.  ``site.py`` starts the processes, ``load.py`` has the clients, and ``restores.py``
compares restored files with ``history.py``.
"""

RING = "tenants"
VNODES = 6
