"""A ring that loads vnodes from its backup: ``tox -e long -- sim-orders``.

The runs have the workers, the common faults and the checks of the parent package.

- ``backup.py`` has the backup, and each worker's source.  A download can be slow, hang or fail, a
  state can be damaged, and the power can fail at each step of a swap.  Some workers have no source.
- ``incidents.py`` rolls a vnode back, or loses a worker or the whole site, whose successor may
  start empty.  While the order is open, its loader may be lost too, or the cluster is copied, and
  later returns to that time.
- ``operator.py`` sends, repeats and cancels the commands, and discards replaced files.

``guarantees.py`` adds these checks ("orders"):

- A vnode is loaded only if no surviving worker holds it, and is closed until the commit.
- It then has every write of the backup, even after a forced recovery.  No load loses its time.
- A rollback takes effect unless it is cancelled, and is never repeated over newer writes.  It gives
  up only the writes of the tenants that it names.
- Replaced files are deleted only after a discard, and a lost directory never joins.
- One command is enough: nothing is suspended unless the cluster goes back, a vnode starts empty, or
  the operator prefers a kept copy.

tests/long/backups/orders/copies.py shows with real processes what these checks allow of copies.
"""
