"""The requests that REST, the WebSocket API and the ``etcd://`` client have in common.

Each request is a msgspec struct, so decoding it also validates it.  A ``Write`` or ``Read`` maps to
one engine command or query.  A ``Task`` is a coroutine that can make any number of engine calls.
Every request produces a status code and JSON data; sockets and routing are left to the caller.

Start with ``websocket/session.py``, which decodes a WebSocket's messages and passes them to the
engine.  ``kv.py`` defines the requests for keys, transactions and leases, but a WebSocket's plain
Put or Get bypasses it for speed, through ``websocket/fast_commands.py``.  "A write" in
docs/internals/architecture.md follows such a Put from the socket to the disk.

- Validation: ``arguments.py`` (base classes and field types) and ``client_limits.py``.
- ``encoding`` converts from and to JSON, and ``auth`` enforces a token's permissions.
- Duplicate detection: ``conditions.py`` for writes, ``idempotent_tasks.py`` for tasks.
- ``websocket`` lists a WebSocket's messages, and handles its connection.

The other modules and packages implement the requests for the features that they are named after.

To add a command, write a class that defines its fields, its engine request and its reply.  This one
would belong in ``kv.py``::

    class Append(ChangingTask, frozen=True):
        key: Key
        text: Value

        async def run(self, engine: Engine) -> Outcome:
            name = key_name(self.key)

            def change(found: RangeResult) -> commands.Txn:
                old = found.items[0] if found.items else MISSING
                put = commands.Put(name, old.value + self.text.encode())
                return commands.Txn((Compare(name, "mod", "=", old.mod_revision),), (put,))

            _, result = await update(engine, Range(name), change)
            return 200, result.revision, None

        async def retried(self, engine: Engine) -> Outcome:
            return 200, None, None  # an earlier attempt has appended the text

The required permission is derived from the transaction's keys.  If a command needs only one
transaction or query, subclass the faster ``Write`` or ``Read`` instead.  Give the class a
docstring, add it to ``COMMANDS`` at the end of the file, document it in
docs/reference/websocket.md, test it in tests/server/api/test_session.py, and give it a case in
tests/server/api/retry_cases.py.

To offer the command over REST, add a route that passes it to ``self.run``, as in
``server/api/rest/multi_key.py``.  Document the route in docs/reference/rest.md and in
``server/api/rest/openapi.json``, which ``tox -e long -- schema`` checks against a real cluster.
"""
