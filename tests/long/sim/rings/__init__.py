"""The workers of ``client.ring`` in the simulator: ``tox -e sim-rings``.

A run has one or three real nodes, a small ring, and a few machines whose processes run the real
client.  Each process serves requests that read a vnode and append a unique write to it.  Some of
their blocks are long or nested.  A fifth of the runs use ``hold=False``.

- ``faults.py`` lets workers join, leave, restart and change their weight.  It kills, pauses and
  disconnects them, often at a chosen step of a handoff, and replaces a disk with an empty one.
- ``files.py`` and ``storage.py`` lose unsynced writes in a power cut.  Storage can also be slow, or
  raise an exception.
- ``process.py`` loses, delays and duplicates the messages to nodes, and ``peers.py`` breaks,
  silences and delays the connections between workers.
- ``replacement.py`` restores the cluster or replaces it with an empty one, sometimes while a worker
  is down.  In all other runs, the nodes suffer their usual faults, except changes of the members.
- ``operator.py`` calls ``abandon`` for a lost disk, and ``recover`` for a replaced cluster.

``guarantees.py`` checks after every step:

- Only a vnode's owner enters ``serving``, and a block that ends without an error ran wholly under
  that ownership.  No storage call overlaps a block of its vnode.  Tokens rise.
- Every block sees each acknowledged write exactly once, and some disk always has all of them.

Only these events give a vnode's writes up: ``abandon`` or ``recover(force=True)`` after its data
was lost with a disk, and with ``hold=False``, the end of its owner's lease or of the cluster.  With
``hold=False``, workers may also serve under a previous cluster's lease until it expires.

When the faults have stopped, every handoff must finish, every vnode must be served, and no worker
may keep data that it does not own.  An unexpected traceback in a worker's log fails the run.
"""
