"""The requests that REST, the WebSocket API and the ``etcd://`` client have in common.

Each request is a msgspec struct, so decoding it also validates it.  A ``Write`` or ``Read`` maps to
one engine command or query.  A ``Task`` is a coroutine that can make any number of engine calls.
Every request produces a status code and JSON data; sockets and routing are left to the caller.

Start with ``kv.py``, which defines the requests for keys, transactions and leases.

- Validation: ``arguments.py`` (base classes and field types), ``decode.py``, ``client_limits.py``.
- Authorization: ``token_guards.py`` authenticates a token, and ``authorization.py`` wraps the
  engine to enforce the token's permissions.
- Duplicate detection: ``conditions.py`` for writes, ``idempotent_tasks.py`` for tasks.
- Replies: ``replies.py``, ``values.py``, ``watch_events.py``.
- WebSocket: ``websocket_messages.py`` lists the messages, and ``websocket/`` handles a connection.

The other modules implement the requests for locks, schedules, timers, assignments, partitions, the
ring, tokens, members and node status.
"""
