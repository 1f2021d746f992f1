"""Drills for ``client.ring`` with real processes: ``tox -e long -- rings``.

Blocking, asyncio and Twisted workers share one ring.  The Twisted worker is
``examples/sharded_store``.  In every scenario, clients keep writing new keys and reading earlier
ones.  No read may miss an acknowledged write, and all of them must exist at the end.

- ``moves``: ten workers join or leave.  No request may fail.
- ``etcd``: a shorter run of ``moves``, through a node that stores its data in etcd.
- ``faults``: workers and nodes are killed and paused twenty times, while vnodes move.
- ``restore``, ``empty``: the cluster is restored from an outdated backup, or replaced by an empty
  one.  One ``uring ring recover`` must bring every key back.
- ``restore-down``, ``empty-down``: the same while one worker is down.  Only its keys may wait.
"""

RING = "store"
VNODES = 32
TTL_SECONDS = 4.0
LINGER_SECONDS = 3.0
"""How long a worker answers after it has left, as in the example."""
