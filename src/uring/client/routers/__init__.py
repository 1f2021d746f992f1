"""Gives each key of a web application to one process.  ``integrations/asgi`` builds on this.

A service that keeps a chat or a session in memory needs all requests for that *key* in one worker,
the key's *owner*.  But a load balancer sends a request to any worker.  That worker is the request's
*entry*: it finds the owner, and forwards the request over a direct connection.  An entry remembers
owners, so the cluster is not on the path of most requests.  What it remembers can be outdated, so
a worker refuses a request for a key that it cannot serve.  The application has not seen a refused
request, which makes it safe for the entry to try another worker.

The three routers differ in how a key gets its owner:

- With ``Router``, a worker claims the key by writing a record to the cluster, under its lease.
- With ``RingRouter``, the owner is the worker that stores the key's vnode.
- With ``SessionRouter``, the client returns a tag that names the process.

An ownership lasts for one run of the key's lifespan, which loads the state and saves it again.
Requests, sockets and tasks are the key's *uses*.  Normally, a key ends after it has had none for a
while.  If its worker stops or its vnode moves, the key must end sooner, so its uses get a limited
time to finish, and are then interrupted.  In all these cases, the lifespan exits before another
worker can have the key.  Only after a lost lease can the next owner start before this one has
ended, which is why each ownership has a fencing token.

Start with ``owners.py``, the interface through which a request finds its owner, and
``recorded_owners.py``, which implements it for ``Router``.  ``live_key.py`` runs one ownership, and
``endings.py`` has the rules by which it ends.  docs/reference/router.md has the guarantees.
Any ``key`` here can be a digest; see ``secret_keys.py``.

Only the connections between workers, in ``links.py`` and ``pools.py``, need asyncio.  The rest runs
in any runtime, and thus in the simulator.
"""
