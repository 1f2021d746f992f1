"""The simulator, which runs a whole cluster and its clients in one process.

A run has three or five members and some spare nodes. Only the clock, network, sockets, files and
LevelDB are simulated, and a seed determines all random choices. For up to three failing runs, the
simulator narrows down the cause by disabling the fault types that the failure does not depend on.
See docs/internals/contributing.md for the commands.  The packages ``jobs``, ``rings``, ``routers``
and ``sessions`` examine the job layer and the workers of rings and routers.

The simulator injects these faults:

- Messages are lost, delayed, duplicated and reordered. Connections break, and the network is
  partitioned in one or both directions.
- Nodes are killed, paused or stopped, even during disk access.
- Power failures lose unsynced writes. Disks slow down, hang, fill up or fail.
- Nodes are added, removed or replaced, or lose their disks, sometimes several at once. Two cluster
  versions run side by side, or the stored data has an old one.
- Clients disconnect, retry requests, use deleted tokens and renew leases at the last moment. They
  also compete for one lock through all three APIs, in some runs as a semaphore or read lock.
  Workers, in Python or with the protocol Work, are killed, paused and disconnected.
- A request reaches a node up to four seconds after the client retried it on another node. Disable
  this fault with ``--without 'late copy'``.
- The limits on batches, snapshot chunks and the idempotency key queue are set very low.
- Data is restored, recovered, copied and imported while workers run. Disable these migrations with
  ``--without migration``.

Some runs follow a script from ``scripts.py`` that creates a rare situation. Examples are figure 8
of the Raft paper, overlapping member removals, and a lease renewal on a deposed leader.

After every step, the simulator checks these invariants:

- Each term has at most one leader, and each node votes at most once per term.
- All logs match, and a majority has every committed entry on disk.
- Nodes that have applied the same entries have the same data.
- No partition has two holders, and no lock has more than its limit. No waiter overtakes another,
  and a released lock never reappears.
- Fencing tokens increase, even across a migration.
- A call takes effect at most once, and a successful call takes effect before it returns.
- A REST caller that loses replies, and follows the pages of its retries, leaves no work behind.
- A node's batches take effect in order, and ``Unlock`` never overtakes earlier writes on its
  connection.
- After a successful renewal, a lease lasts at least its TTL, counted from when the renewal was
  sent.
- Watches miss no changes, and requests are answered in time.

When the faults stop at the end of a run, the cluster must elect a leader, answer all clients, give
each partition an owner and expire all leases. Each key's history must be linearizable.

The patches in ``planted`` introduce bugs that the simulator must find. Two well-known Raft bugs
have no patch:

- A follower commits up to its last entry, instead of the last matching one. This bug would be
  harmless here, because the leader first finds the last index at which both logs agree. The first
  Append that a follower accepts in a term therefore removes all conflicting entries.
- A node starts an election before applying a committed membership change. This can happen only
  while a node has a backlog of entries to apply, so ``tests/raft_node/raft/test_election.py`` tests
  the safeguard directly.
"""
