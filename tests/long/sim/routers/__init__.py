"""The ownership of ``Router``'s keys in the simulator: ``tox -e long -- sim-routers``.

A run has one or three real nodes, a few keys, and two or three machines whose processes run the
real client and the real ``RecordedOwners``.  The middleware and its connections need asyncio, so
``process.py`` and ``forwarding.py`` replace them.

- ``application.py`` handles requests, spawns tasks and claims keys.  Its lifespans can be slow,
  raise or hang, and some runs have none.  ``max_keys`` is often so low that workers are full.
  It releases keys at any time, and some of its clients leave their requests unfinished.
- ``habits.py`` describes calls of every kind, and ``work.py`` runs them.  Some ignore a disconnect,
  hang in their cleanup, wait for a thread, or outlast a stop or a loss.
- ``faults.py`` drains, stops, kills, pauses and disconnects workers.  It revokes their leases, and
  deletes their records.  The nodes suffer their usual faults, except changes of the members.
- ``transactions.py`` loses, delays and replays claims and releases, and loses or delays replies.
- ``forwarding.py`` delays and loses forwarded requests and their replies.
- ``plots.py`` restores the cluster, replaces it with an empty one, or stops it for a while.

``guarantees.py`` checks these properties after every step, against ``cluster_view.py``:

- "one owner": While an ownership runs and its lease exists, the key's record is that ownership's.
  So a key never has two, unless an operator has deleted the record.
- "held": An ownership begins only while ``is_held`` is true, and so does a request.  ``is_held`` is
  false once the lease has ended, or one TTL after a revocation or a replacement of the cluster.
- "tokens": Each ownership has a higher token than the key's earlier ones, also after a restore.
- "stay": A key stays while it is used or its claiming connection is open, and for ``idle`` seconds
  if the application has accepted it.  In a run whose only fault is a failover or an outage of half
  the TTL, no worker loses its lease.
- "release": A key stays no longer than that, and a released one only while in use.  In some runs
  without lifespans, idle keys stay until they are released or evicted.
- "drain": A draining worker leaves new keys to its successors, and stops early only if it is idle.
- "limit": No worker has more than ``max_keys`` keys, and a stopping one takes no new key.
- "once": A request is executed at most once, and never if it is refused.  No ownership is returned
  by two calls of ``claim``.

``ending_checks.py`` checks how keys end.  It allows for polling, and for pauses of the process.

- "interrupt": A use is interrupted at a loss and at ``shutdown_timeout``, and not before.  A stop
  interrupts a socket earlier, once its key has no other uses or closes for good.
- "evict": Only a claim, or a request that all workers have refused, interrupts another key.  The
  application has not accepted that key, and all of its calls have waited for their clients.
- "cancel": An interrupted socket, GET or response is cancelled after the grace, or after
  ``timeout`` if it has noticed the disconnect, but not while it is in a thread.  Any other call is
  cancelled only by a stop, when the grace after ``shutdown_timeout`` is over.
- "abandon": A lifespan exits under a running use only a second later, or five seconds after a loss.
- "save": By then, every started lifespan has begun its exit.  A stop gives the exits ``timeout``
  seconds.  Unless one hangs, it then revokes the lease, which is checked in the run's last stop.
- "restart": A key starts again in a process only after its previous lifespan has exited.

When the faults have stopped, every request must finish, and every key must answer.  Then all
records must disappear, and the workers must have forgotten all keys.  An unexpected traceback in a
worker's log fails the run.
"""
