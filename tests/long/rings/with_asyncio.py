"""The example's service in asyncio, as an ASGI application."""

import asyncio
import socket

import uvicorn
from starlette.applications import Starlette
from starlette.responses import RedirectResponse, Response
from starlette.routing import Route

from tests.long.rings import LINGER_SECONDS, RING
from tests.long.rings.storage import Storage
from tests.long.rings.twins import database_path, join_options
from uring.client.asyncio import Client, LockLost, NotOwner, Unavailable


def make_app(worker, storage, left):
    async def item(request):
        key = request.path_params["key"]
        body = await request.body()
        try:
            async with worker.serving(key) as vnode:
                await asyncio.sleep(0.005)  # so that handoffs and faults meet open blocks
                if request.method == "PUT":
                    storage.put([(vnode, key, body)])
                value = storage.get(vnode, key)
        except NotOwner as error:
            return RedirectResponse(error.owner.value + request.url.path, 307)
        except (Unavailable, LockLost) as error:
            return Response(str(error), 503)
        return Response(value, 404 if value is None else 200)

    async def leave(request):
        await worker.leave()
        left.set()
        return Response()

    return Starlette(
        routes=[
            Route("/keys/{key}", item, methods=["GET", "PUT"]),
            Route("/leave", leave, methods=["POST"]),
        ]
    )


async def main(name, port):
    storage = Storage(database_path(name))
    listener = socket.create_server(("127.0.0.1", port))
    left = asyncio.Event()
    async with (
        Client() as client,
        client.ring(RING).join(storage, **join_options(name, port)) as worker,
    ):
        app = make_app(worker, storage, left)
        server = uvicorn.Server(uvicorn.Config(app, log_level="warning"))
        serving = asyncio.create_task(server.serve([listener]))
        print(f"{name} has joined")
        await left.wait()
        await asyncio.sleep(LINGER_SECONDS)
        server.should_exit = True
        await serving
