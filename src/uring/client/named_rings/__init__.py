"""``client.ring``: workers that store their own data, and hand vnodes over to each other.

A ring divides keys into numbered *vnodes*.  The cluster records each vnode's *owner*, and its
*target*, the worker that should own it.  Each worker watches that state, compares it with its own
disk, and serves, sends or *drops* (deletes) vnodes accordingly.  The terms:

- The *storage* is the application's object that has the data.  The worker's own bookkeeping is in
  its *directory*.  A *session* is the worker's membership under one lease.
- A *copy* is one worker's data of one vnode.  Its *copy state* is the directory's note on it, such
  as "arriving", "received", "held" (being served) or "sent".  The cluster *lists* the copies that
  are not the owner's: a *spare* one may be deleted, and a *kept* one waits for an operator.  A ring
  of format 1 lists none until its *upgrade*.
- A vnode's *generation* and its fencing *token* rise with each new owner.  It is *new* until an
  owner *begins* it, normally empty.  With *hold*, a dead worker keeps its vnodes.
- The application uses a vnode inside a *block*, ``with worker.serving(key)``.  The vnode's *gate*
  admits blocks.  To *drain* it is to make new blocks wait until the open ones have exited.  The
  vnode is then *closed*.
- A *handoff* moves a vnode to its target: a *transfer* sends the data in *pieces*, the sender
  *commits* the new owner to the cluster, and the receiver *confirms* that it has the data.
- A background task *claims* its vnodes, which keeps other tasks off them.  A *review* is one run of
  the worker's main loop, which starts the tasks that are due.  A *situation* is the input of its
  decision for one vnode.  The worker *announces* its progress to the cluster.
- If a worker *disputes* the cluster's state, or the cluster was restored, vnodes are *suspended*:
  nobody serves them until a *recovery* picks their owners from the copy states.
- An *order* is an operator's instruction to load a vnode from the file backup.  The owner downloads
  the files, *swaps* them in, and commits.  It keeps the previous ones as *replaced* files.

Start with ``ring.py`` and ``worker.py``, the public classes.  Then follow a worker:

1. ``membership.py`` joins the ring, with the identity and the copy states of ``stored_state.py``.
   ``follower.py`` watches the ring's state.
2. ``rules.py`` decides what to do with each vnode, and ``copies.py`` starts ``tasks.py`` for that.
3. ``serving.py`` has the blocks, and ``gates.py`` their gates.
4. ``handoff_sender.py`` and ``handoff_receiver.py`` move a vnode, through ``storage.py``.
5. ``orders.py`` carries out orders.

``RingRouter`` plugs in through ``router_hooks.py``, and the file backup through ``backup_hook.py``.
That backup and ``FolderStorage``, which keeps a folder for each vnode below its *root*, are in
``client/ring_files``.  docs/internals/rings.md explains the protocol.
"""
