"""A worker: ``python -m examples.sharded_store.service NAME PORT``."""

import socket
import sys
from pathlib import Path

from klein import Klein
from twisted.internet.defer import Deferred
from twisted.internet.task import deferLater, react
from twisted.web.server import Site
from werkzeug.exceptions import NotFound, RequestEntityTooLarge

from examples.sharded_store.storage import MAX_VALUE_BYTES, Storage
from uring.client import Client, Conflict, LockLost, NotOwner, Unavailable


def make_site(worker, storage, left):
    app = Klein()

    @app.route("/keys/<key>", methods=["GET", "PUT"])
    async def item(request, key):
        body = request.content.read()
        if len(body) > MAX_VALUE_BYTES:
            raise RequestEntityTooLarge
        async with worker.serving(key) as vnode:
            if request.method == b"PUT":
                storage.put([(vnode, key, body)])
            value = storage.get(vnode, key)
        if value is None:
            raise NotFound
        return value

    @app.route("/leave", methods=["POST"])
    async def leave(request):
        await worker.leave()
        if not left.called:
            left.callback(None)
        return "left\n"

    @app.handle_errors(NotOwner)
    def redirect(request, failure):
        request.setResponseCode(307)
        request.setHeader("Location", failure.value.owner.value + request.uri.decode())

    @app.handle_errors(Unavailable, LockLost, Conflict)
    def refuse(request, failure):
        request.setResponseCode(503 if failure.check(Unavailable, LockLost) else 409)
        return f"{failure.value}\n"

    return Site(app.resource())


async def main(reactor, name, port, ttl=10):
    url = f"http://127.0.0.1:{port}"
    folder = Path("data", name)
    folder.mkdir(parents=True, exist_ok=True)
    storage = Storage(folder / "items.sqlite3")
    left = Deferred()
    # Listen first: other workers may redirect to this one before join() returns.
    listener = socket.create_server(("127.0.0.1", int(port)))
    listener.setblocking(False)
    async with (
        Client() as client,
        client.ring("store").join(
            storage,
            worker=name,
            directory=folder / "ring",
            listen="127.0.0.1:0",
            value=url,
            ttl=ttl,
        ) as worker,
    ):
        reactor.adoptStreamPort(listener.fileno(), socket.AF_INET, make_site(worker, storage, left))
        print(f"{name} serves at {url}")
        await left
        await deferLater(reactor, 3)  # redirect the requests that are still on their way


if __name__ == "__main__":
    react(main, sys.argv[1:])
