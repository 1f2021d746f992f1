"""The workers of ``client.ring`` in the simulator: ``tox -e long -- sim-rings``.

A run has one or three real nodes, a small ring, and a few machines whose processes run the real
client.  Each process serves requests that read a vnode and append a unique write to it.  Some of
their blocks are long or nested.  Some runs use ``hold=False``.

- ``faults.py`` lets workers join, leave, restart and change their weight.  It kills, pauses and
  disconnects them, often at a chosen step of a handoff.
- ``files.py``, ``disk.py`` and ``storage.py`` lose unsynced writes in a power cut.  Storage can
  also be slow, or raise an exception.  A sidecar interrupts dumps, and leaves files after a drop.
- ``process.py`` loses, delays and duplicates the messages to nodes, and ``peers.py`` breaks,
  silences and delays the connections between workers.

``plots.py`` gives most runs one or two rare faults.  Unless these affect the cluster, the nodes
also suffer their usual faults, except changes of the members.

- ``replacement.py`` restores the cluster or replaces it with an empty one.
- ``rollback.py`` takes the cluster back under its own ID, which revives its leases.  Usually the
  ring then changes at a higher revision before the workers return.
- ``creation.py`` creates the ring again, and lets a new worker serve it first.  Sometimes it has
  the previous format then, until an earlier worker returns.
- ``disk_faults.py`` loses, clones, restores and abandons a worker's disk.
- ``restored_files.py`` brings a lost disk's current or stale files back: with a new directory, with
  an old one, or on other workers.
- ``operator.py`` then abandons, accepts, recovers with or without force, and discards.

The other runs may have one of ``strains.py``: a full disk, a block that stays open, or blocks that
always overlap.  Some runs begin with a ring of format 1, and upgrade it later.

In some runs, the workers are those of ``RingRouter`` (``routers.py``).  Their keys have lifespans
that save at their end, and sockets, streams and tasks that never end by themselves.  All of these
count as blocks, so none may be open during ``dump``, or keep a handoff from finishing.

These properties are checked after every step:

- ``guarantees.py``: Only a vnode's owner enters ``serving``, and a block that ends without an error
  ran wholly under that ownership.  No storage call overlaps a block of its vnode.  Tokens rise.
- ``last_copies.py`` ("keep"): The last copy of an acknowledged write is deleted only if an operator
  has discarded it, or if it is a received or spare copy whose twin's disk is gone.
- ``freshness.py`` ("fresh"): Every block sees each acknowledged write exactly once, unless an
  operator has given it up, or a documented limit applies to its vnode.
- ``unmarked_data.py`` ("files"): Restored files that an acceptance or a forced recovery could see
  are deleted only after a discard, and their vnode never starts empty.  Only a forced recovery
  serves them, and only ``prefer`` lets them beat a served copy.  An incomplete copy is never
  served.  Leftovers block neither a handoff nor the plain recovery of a held copy.
- ``admissions.py`` ("join"): A superseded directory is refused, and the true one is not.
- "tidy": In a run without a rare fault, no vnode is ever suspended, and no operator helps.

With ``hold=False``, a vnode's writes are given up when its owner's lease or the cluster ends.  In
such a ring, and after a rollback, a worker may serve on for one TTL without the cluster's consent.

When the faults have stopped, every vnode must be served, and every handoff must finish unless its
target has a kept copy.  No other copy may remain or be listed, except kept ones after a rare fault
that the operator does not discard.  The ring must know that its workers have caught up, or
``ring.wait()`` would hang.  An unexpected traceback in a worker's log fails the run.
"""
