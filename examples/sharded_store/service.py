"""A worker: ``python -m examples.sharded_store.service NAME PORT``."""

import sqlite3
import sys

from klein import Klein, Response
from msgspec import msgpack
from twisted.internet import defer, task
from twisted.web.server import Site

from uring.client import Client, Conflict, LockLost, NotOwner, Unavailable
from uring.integrations.twisted import AsyncService


class Store:
    app = Klein()

    def __init__(self, ring, name, **options):
        self.db = sqlite3.connect(f"{name}.sqlite3")
        self.db.execute("PRAGMA synchronous = EXTRA")  # commits survive a power failure
        self.db.execute("CREATE TABLE IF NOT EXISTS kv (vnode, key, value, UNIQUE (vnode, key))")
        self.worker = ring.join(self, worker=name, directory=f"{name}.ring", **options)
        self.left = defer.DeferredQueue()

    async def dump(self, vnode):
        cursor = self.db.execute("SELECT * FROM kv WHERE vnode = ?", (vnode,))
        while rows := cursor.fetchmany(100):
            yield msgpack.encode(rows)

    async def load(self, vnode, piece):
        with self.db:
            self.db.executemany("REPLACE INTO kv VALUES (?, ?, ?)", msgpack.decode(piece))

    async def drop(self, vnode):
        with self.db:
            self.db.execute("DELETE FROM kv WHERE vnode = ?", (vnode,))

    async def has_data(self, vnode):
        return self.db.execute("SELECT 1 FROM kv WHERE vnode = ?", (vnode,)).fetchone()

    @app.route("/keys/<path:key>", methods=["GET", "PUT"], merge_slashes=False)
    async def item(self, request, key):
        value = request.content.read()
        if len(value) > 100_000:  # keeps a piece of 100 rows below the limit of 16 MiB
            return Response(413)
        async with self.worker.serving(key) as vnode:
            if request.method == b"PUT":
                await self.load(vnode, msgpack.encode([(vnode, key, value)]))
            query = "SELECT value FROM kv WHERE vnode = ? AND key = ?"
            row = self.db.execute(query, (vnode, key)).fetchone()
        return row[0] if row else Response(404)

    @app.route("/leave", methods=["POST"])
    async def leave(self, request):
        self.left.put(await self.worker.leave())

    @app.handle_errors(NotOwner)
    def redirect(self, request, failure):
        return Response(307, {"Location": failure.value.owner.value.encode() + request.uri})

    @app.handle_errors(Unavailable, LockLost, Conflict)
    def refuse(self, request, failure):
        return Response(503, body=f"{failure.value}\n")


async def main(reactor, name, port, **options):
    store = Store(Client().ring("store"), name, value=f"http://127.0.0.1:{port}", **options)
    reactor.listenTCP(int(port), Site(store.app.resource()), interface="127.0.0.1")
    async with store.worker:
        print(f"{name} has joined", flush=True)
        await store.left.get()
        await task.deferLater(reactor, 3)  # redirect the requests that are still on their way
    reactor.stop()


if __name__ == "__main__":
    from twisted.internet import reactor

    # SIGTERM cancels main(), whose block then revokes the lease, so a restart need not wait for it.
    service = AsyncService(main, *sys.argv[1:])
    reactor.addSystemEventTrigger("before", "shutdown", service.stopService)
    service.startService()
    reactor.run()
