"""The nodes' part of ``client.ring``: decides who owns each vnode of a named ring.

A ring divides keys into numbered *vnodes*, each stored by one *worker*, a process of the
application.  The cluster has only the ring's *record* of who owns what.  Both the cluster and a
worker's disk can be lost or restored from a backup, so neither is trusted alone.

- A worker is *running* while its lease is valid.  The record refers to it by a number, its *slot*.
  It keeps its own bookkeeping in a *directory*, and *announces* its progress to the cluster.
- A vnode's *owner* serves it, and its *target* should.  A *handoff* moves it there.  Its
  *generation* and its fencing *token* rise with each new owner.  It is *new* until it has data.
- A *copy* is one worker's data of one vnode.  Its *copy state* is the directory's note on it, such
  as "received", "held" (being served) or "sent".  A *found* copy has no such note, as after a
  restore.  The record *lists* the copies that are not the owner's: a *spare* one may be deleted,
  and a *kept* one waits for an operator.  A ring of format 1 lists none until its *upgrade*.
- If the cluster may have lost changes, vnodes are *suspended*: nobody serves them.  The workers
  *report* their copy states, which a *survey* asks for again, and a *recovery* picks the owners.
  Only a *forced* one decides unclear or *disputed* vnodes, because that can lose writes.
- An *order* is an operator's instruction to load a vnode from the file backup, in which a
  *manifest* describes one saved state.  The files that this sets aside are *replaced* files.
- With *hold*, a dead worker keeps its vnodes.  Without it, others take them over, empty.
- A ring's *origin* is its ID with its cluster's ID.  A copy's *lineage* is the ID of the ring that
  it comes from, which matters if a ring was lost, and created again under the same name.

Start with ``draft.py``: a *draft* is a mutable copy of a ring's state.  ``joins.py``,
``changes.py``, ``copies.py``, ``recovery.py`` and ``orders.py`` edit drafts, without I/O.
``store.py`` loads a ring, applies one of their functions, and commits the result.  ``summary.py``
describes rings for operators.  docs/internals/rings.md explains the protocol.
"""
