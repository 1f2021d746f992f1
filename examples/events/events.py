"""Reads events from HTTP feeds, and keeps an exact sum for each key.  ``events.tac`` runs it."""

import json
import sqlite3
from collections import defaultdict
from contextlib import AsyncExitStack, suppress
from functools import partial

import treq
from klein import Klein, Response
from twisted.internet.error import ConnectError
from twisted.internet.task import deferLater
from twisted.web.client import ResponseFailed
from twisted.web.server import Site

from uring.client import Client, LockLost, NotOwner, Unavailable

TABLE = "CREATE TABLE IF NOT EXISTS sums (vnode, key, source, total, last, UNIQUE (key, source))"
ADD = """INSERT INTO sums VALUES (:vnode, :key, :source, :amount, :offset)
    ON CONFLICT DO UPDATE SET total = total + :amount, last = :offset WHERE :offset > last"""
HTTP = {"timeout": 5, "persistent": False, "allow_redirects": False}


class Sums:
    """This worker's part of the ring."""

    app = Klein()

    def __init__(self, path):
        self.db = sqlite3.connect(path)
        self.db.execute("PRAGMA synchronous = EXTRA")  # commits survive a power failure
        self.db.execute(TABLE)
        self.worker = None

    async def dump(self, vnode):
        cursor = self.db.execute("SELECT * FROM sums WHERE vnode = ?", (vnode,))
        while rows := cursor.fetchmany(100):
            yield json.dumps(rows).encode()

    async def load(self, vnode, piece):
        with self.db:
            self.db.executemany("REPLACE INTO sums VALUES (?, ?, ?, ?, ?)", json.loads(piece))

    async def drop(self, vnode):
        with self.db:
            self.db.execute("DELETE FROM sums WHERE vnode = ?", (vnode,))

    async def has_data(self, vnode):
        return self.db.execute("SELECT 1 FROM sums WHERE vnode = ?", (vnode,)).fetchone()

    @app.route("/sum", methods=["GET", "POST"])
    async def sum(self, request):
        key = request.args[b"key"][0].decode()
        events = json.load(request.content) if request.method == b"POST" else []
        async with self.worker.serving(key) as vnode:
            with self.db:
                self.db.executemany(ADD, [each | {"vnode": vnode, "key": key} for each in events])
            query = "SELECT coalesce(sum(total), 0) FROM sums WHERE key = ?"
            (total,) = self.db.execute(query, (key,)).fetchone()
        return f"{total}\n"

    @app.handle_errors(NotOwner)
    def redirect(self, request, failure):
        return Response(307, {"Location": failure.value.owner.value.encode() + request.uri})

    @app.handle_errors(Unavailable, LockLost)
    def refuse(self, request, failure):
        return Response(503, body=f"{failure.value}\n")


async def send(reactor, ring, key, events):
    """Return once the key's owner has stored the events."""
    while True:
        if owner := await ring.owner(key):
            with suppress(ConnectError, ResponseFailed):
                url = f"{owner.value}/sum"
                response = await treq.post(url, params={"key": key}, json=events, **HTTP)
                text = await response.text().addTimeout(5, reactor)
                if response.code == 200:
                    return
                if response.code not in (307, 503):
                    raise RuntimeError(f"{url} has answered {response.code}: {text}")
        await deferLater(reactor, 0.1)


async def consume(reactor, client, ring, source):
    checkpoint = f"checkpoints/{source.name}"
    offset = int(await client.get(checkpoint) or 0)
    while True:
        response = await treq.get(source.data["url"], params={"after": offset}, **HTTP)
        events = await response.json().addTimeout(5, reactor)
        if not events:
            await deferLater(reactor, 1)
            continue
        by_key = defaultdict(list)
        for event in events:
            by_key[event["key"]].append(event | {"source": source.name})
        for key, batch in by_key.items():
            await send(reactor, ring, key, batch)
        offset = events[-1]["offset"]
        await source.put(checkpoint, str(offset))


async def main(reactor, directory, name, port):
    async with Client() as client, AsyncExitStack() as stack:
        sums = Sums(f"{directory}/{name}.sqlite3")
        stack.callback(sums.db.close)
        listening = reactor.listenTCP(port, Site(sums.app.resource()), interface="127.0.0.1")
        stack.push_async_callback(listening.stopListening)
        url = f"http://127.0.0.1:{listening.getHost().port}"
        ring = client.ring("sums")
        sums.worker = ring.join(sums, worker=name, directory=f"{directory}/{name}.ring", value=url)
        async with sums.worker:
            print(f"{name} has joined")
            await client.assignments("sources").run(partial(consume, reactor, client, ring))
