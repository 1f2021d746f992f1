# ruff: noqa: INP001
"""Runs the checks that its arguments name, on Windows or its imitation.  It needs no Twisted."""

import asyncio
import sys
from contextlib import asynccontextmanager
from importlib import import_module
from importlib.util import find_spec
from unittest import TestCase
from unittest.mock import Mock

from uring.client import sync
from uring.client.asyncio import Client
from uring.errors import Unavailable
from uring.integrations.asgi import FolderStorage, RingRouter, Router, SessionRouter
from uring.utils.runtime.asyncio import AsyncioRuntime

MODULES = ("errors", "client", "client.asyncio", "client.sync", "integrations.asgi")
INTEGRATIONS = {
    "celery": "celery",
    "django": "django",
    "opentelemetry": "opentelemetry",
    "sentry": "sentry_sdk",
    "sqlalchemy": "sqlalchemy",
}
expect = TestCase()


async def imports():
    installed = [f"integrations.{name}" for name, needs in INTEGRATIONS.items() if find_spec(needs)]
    for name in (*MODULES, *installed):
        module = import_module(f"uring.{name}")
        for public in getattr(module, "__all__", ()):
            try:
                getattr(module, public)
            except ImportError:
                if name != "client" or find_spec("twisted"):
                    raise


async def sockets():
    accepted = asyncio.Queue()
    acceptor = Mock(connection_made=accepted.put_nowait)
    listener = await AsyncioRuntime().network(None).listen("127.0.0.1", 0, lambda: acceptor)
    for _ in range(3):
        _, writer = await asyncio.open_connection("127.0.0.1", listener.port)
        (await accepted.get()).abort()
        writer.close()
    listener.close()
    with expect.assertRaises(Unavailable):
        await asyncio.to_thread(sync.Client(f"127.0.0.1:{listener.port}", timeout=0.2).get, "key")


async def ring():
    with expect.assertRaisesRegex(RuntimeError, "use WSL"):
        FolderStorage("vnodes")
    with expect.assertRaisesRegex(RuntimeError, "use WSL"):
        RingRouter(answer(b""), "a", key="/{key}", storage=Storage(), worker="a", directory="a")


async def routers():
    """It needs a node in URING_ENDPOINTS."""
    await asyncio.to_thread(sync.Client().put, "key", "value")
    for kind, options in ((Router, {"key": "/{key}"}), (SessionRouter, {"cookie": "worker"})):
        a = kind(answer(b"a"), kind.__name__.lower(), client=Client(), **options)
        b = kind(answer(b"b"), kind.__name__.lower(), client=Client(), **options)
        async with running(a), running(b):
            owner, cookies = await get(a, [])
            body, _ = await get(b, cookies)
            expect.assertEqual(body, owner)


class Storage:
    async def dump(self, vnode):
        yield b""

    async def load(self, vnode, piece):
        pass

    async def drop(self, vnode):
        pass

    async def has_data(self, vnode):
        return False


def answer(body):
    async def application(scope, receive, send):
        if scope["type"] == "http":
            await send({"type": "http.response.start", "status": 200, "headers": []})
            await send({"type": "http.response.body", "body": body})

    return application


@asynccontextmanager
async def running(router):
    events = asyncio.Queue()
    replies = asyncio.Queue()
    task = asyncio.create_task(router({"type": "lifespan", "state": {}}, events.get, replies.put))
    events.put_nowait({"type": "lifespan.startup"})
    expect.assertEqual(await replies.get(), {"type": "lifespan.startup.complete"})
    yield
    events.put_nowait({"type": "lifespan.shutdown"})
    await task


async def get(router, headers):
    """Return the response's body, and the headers that send its cookies back."""
    events = asyncio.Queue()
    replies = asyncio.Queue()
    events.put_nowait({"type": "http.request"})
    scope = {"type": "http", "http_version": "1.1", "method": "GET", "scheme": "http"}
    scope |= {"path": "/x", "raw_path": b"/x", "query_string": b"", "headers": headers}
    await router(scope, events.get, replies.put)
    start = await replies.get()
    expect.assertEqual(start["status"], 200)
    cookies = [
        value.partition(b";")[0] for name, value in start["headers"] if name == b"set-cookie"
    ]
    return (await replies.get())["body"], [(b"cookie", each) for each in cookies]


if __name__ == "__main__":
    for check in sys.argv[1:]:
        asyncio.run(asyncio.wait_for(globals()[check](), 60))
