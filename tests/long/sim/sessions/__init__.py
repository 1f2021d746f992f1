"""``SessionRouter`` and its drain in the simulator: ``tox -e long -- sim-sessions``.

The cluster and the machines are those of the package ``routers``.  Their processes run the real
``SessionOwners`` and ``Drain``.  ``process.py`` and ``forwarding.py`` replace the middleware and
its connections, which need asyncio.  Visitors start sessions, continue them, and forge tags.

Workers are stopped, drained, killed, paused and disconnected, and lose their leases or their whole
machine.  The cluster is restored, replaced with an empty one, or stopped for several TTLs.

``checks.py`` checks these properties:

- "stay": A session leaves a running process only if its entry has found that unreachable and
  unlisted, a TTL after its own outage.  An entry that does not know the tag must have reached the
  cluster at some time, and must find a listed process unless a read fails.
- "serve": A request is refused only because of a stop, an unreachable owner, or an entry that has
  just read its first list.  So an outage alone fails none.
- "new": A stopping or draining worker starts a session only if no running one takes it.  A probe
  runs where it arrives.
- "once": A request is executed at most once, and never if it is refused.
- "drain": A drain ends exactly when it is idle, overdue, long without a successor, or interrupted.

When the faults have stopped, the workers must know exactly each other, and have no connections to
anybody else.  New sessions must then reach every worker, and all entries must restart a dead
process's session on the same worker.
"""
