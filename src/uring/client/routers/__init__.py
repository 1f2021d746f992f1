"""Gives each key of a web application to one process.  ``integrations/asgi`` builds on this.

A service that keeps a chat or a session in memory needs all requests for that *key* in one process.
But a load balancer sends a request to any *worker*, as the server's processes are called here.

- A key's *owner* is the worker that has its state.  A request's *entry* is the worker that has
  received it.  The entry finds the owner, and forwards the request over a direct connection.
- Entries cache owners, so they can be wrong.  A worker then answers with a *refusal*.  The
  application has not seen the request, so the entry can safely try another worker.
- The *lifespan* is the application's context manager that loads a key's state, and saves it again.
  An *ownership* is one run of it.  The key is *live* between the two, and then *ends*.
- A *use* is anything that keeps a key live: a task that the application has spawned, or a *call*,
  which is a request or a WebSocket.  WebSockets and event streams are also called *listeners*.
- A *closed* key admits no new calls.  To *interrupt* a call is to disconnect its client.  If it
  goes on, it may be cancelled, and finally *abandoned*: the lifespan exits without waiting for it.
- A live key without uses is *idle*.  Any client can invent keys, so an idle one stays for a while
  only if the application has *accepted* it, by answering a request successfully.
- In a *stop*, a worker ends its keys, and exits.  In a *drain* before that, it still serves them,
  but leaves new keys to its *successors*, the workers that are not on their way out.

The three routers differ in how a key gets its owner:

- With ``Router``, a worker *claims* the key by writing a *record* to the cluster, under its lease.
- With ``RingRouter``, the owner is the worker that stores the key's *vnode*, a shard of a ring (see
  ``client/named_rings``).  In a *move*, the vnode's keys end so that it can change workers.
- With ``SessionRouter``, the client sends back a *tag*, the random ID of its session's process.

Normally, a key ends after it has had no uses for a while.  In a stop or a move, its uses get a
limited time to finish, and are then interrupted.  In all these cases, the lifespan exits before
another worker can have the key.  Only after a lost lease can the next owner start before this one
has ended, which is why each ownership has a fencing token.

Start with ``owners.py``, the interface through which a request finds its owner, and
``recorded_owners.py``, which implements it for ``Router``.  ``live_key.py`` runs one ownership, and
``endings.py`` has the rules by which it ends.  docs/reference/router.md has the guarantees.

Any ``key`` here can be the digest of a secret one; see ``secret_keys.py``.  Only the connections
between workers, in ``links.py`` and ``pools.py``, need asyncio.  The rest runs in any runtime, and
thus in the simulator.
"""
