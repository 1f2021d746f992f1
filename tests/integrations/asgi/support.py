"""Runs several workers of a router in this process, and plays their ASGI servers."""

import asyncio
import inspect
import logging
import signal
import time
from contextlib import asynccontextmanager
from functools import wraps
from logging.handlers import BufferingHandler

from twisted.trial.unittest import SynchronousTestCase

from tests.support.waiting import WAIT_SECONDS, TimedOut
from uring.client.asyncio import Client
from uring.core.recipes.routers import Worker, record_of, workers_prefix
from uring.integrations.asgi import Router
from uring.integrations.asgi.middleware import Middleware
from uring.testing import fresh_node

NAME = "rooms"
ACCEPT = {"type": "websocket.accept"}
NEVER = 3600
"""A number of seconds that does not pass during a test."""


def start(status=200):
    return {"type": "http.response.start", "status": status, "headers": []}


def start_events():
    return {**start(), "headers": [(b"Content-Type", b"text/event-stream; charset=utf-8")]}


def body(data=b"", has_more=False):
    return {"type": "http.response.body", "body": data, "more_body": has_more}


async def eventually(condition, what="a condition"):
    """Return the first true result of ``condition()``, which may be asynchronous."""
    deadline = time.monotonic() + WAIT_SECONDS
    while time.monotonic() < deadline:
        result = condition()
        if result := await result if inspect.isawaitable(result) else result:
            return result
        await asyncio.sleep(0.005)
    raise TimedOut(f"timeout: {what}")


async def wait_for_disconnect(receive):
    while not (await receive())["type"].endswith(".disconnect"):
        pass


async def a_moment():
    """Give something that must not happen the time to happen."""
    await asyncio.sleep(0.3)


class Conversation:
    """A server's side of one ASGI call.  While ``is_reading`` is clear, its client is stalled."""

    def __init__(self, app, scope, *incoming):
        self.scope = scope
        self.sent = []
        self.is_reading = asyncio.Event()
        self.is_reading.set()
        self._incoming = asyncio.Queue()
        self.say(*incoming)
        self.task = asyncio.create_task(app(scope, self._incoming.get, self._send))

    async def _send(self, message):
        await self.is_reading.wait()
        self.sent.append(message)

    def say(self, *messages):
        for each in messages:
            self._incoming.put_nowait(each)

    async def message(self, index):
        await eventually(lambda: len(self.sent) > index or self.task.done(), f"message {index}")
        return self.sent[index]

    async def finish(self):
        await asyncio.wait_for(asyncio.shield(self.task), WAIT_SECONDS)
        return self

    def __await__(self):
        return self.finish().__await__()

    @property
    def status(self):
        return self.sent[0]["status"]

    @property
    def headers(self):
        return dict(self.sent[0]["headers"])

    @property
    def text(self):
        return b"".join(each.get("body", b"") for each in self.sent).decode()


class Server:
    def __init__(self, app):
        self.app = app
        self.state = {}
        self.lifespan = None

    async def start(self):
        """Return the application's answer to the startup."""
        scope = {"type": "lifespan", "state": self.state}
        self.lifespan = Conversation(self.app, scope, {"type": "lifespan.startup"})
        return await self.lifespan.message(0)

    def signal(self, is_accepting=lambda: False):
        """Do what SIGTERM does, but to this worker alone."""
        self.app._worker().stop(is_accepting)

    def shut_down(self):
        self.lifespan.say({"type": "lifespan.shutdown"})
        return self.lifespan

    def _scope(self, kind, path, fields):
        return {
            "type": kind,
            "asgi": {"version": "3.0", "spec_version": "2.3"},
            "http_version": "1.1",
            "path": path,
            "query_string": b"",
            "headers": [],
            "state": dict(self.state),
            **fields,
        }

    def request(self, path, method="GET", content=b"", **fields):
        scope = self._scope("http", path, {"method": method, **fields})
        return Conversation(self.app, scope, {"type": "http.request", "body": content})

    def socket(self, path, **fields):
        scope = self._scope("websocket", path, fields)
        return Conversation(self.app, scope, {"type": "websocket.connect"})

    async def open_socket(self, path):
        socket = self.socket(path)
        assert await socket.message(0) == ACCEPT, socket.sent
        return socket

    @property
    def notices(self):
        return " ".join(self.app.client.health().notices)


class RouterTestCase(SynchronousTestCase):
    """Its asynchronous tests run in asyncio.  The routers' key is /rooms/{key}.

    The application responds with its worker's name, and echoes a socket's messages.  For
    /rooms/KEY/NAME, it instead calls the function that the test has passed to :meth:`view`.
    """

    def __init_subclass__(cls):
        for name, test in inspect.getmembers(cls, inspect.iscoroutinefunction):
            if name.startswith("test_"):
                setattr(cls, name, _in_asyncio(test))

    def setUp(self):
        self.node = self.enterContext(fresh_node())
        self.endpoint = self.node.endpoint
        self.servers = []
        self.calls = []
        """The worker and the path of each call of the application."""
        self.events = []
        """The starts and the ends of the keys' lifespans."""
        self._views = {}
        self._log = BufferingHandler(100_000)
        for name in ("uring", "asyncio"):
            logging.getLogger(name).addHandler(self._log)
            self.addCleanup(logging.getLogger(name).removeHandler, self._log)
        # Workers that stop in another order than they have started leave their handlers chained.
        for number in (signal.SIGINT, signal.SIGTERM):
            self.addCleanup(signal.signal, number, signal.getsignal(number))

    def enterContext(self, manager):
        entered = manager.__enter__()
        self.addCleanup(manager.__exit__, None, None, None)
        return entered

    @property
    def log(self):
        return "\n".join(map(logging.Formatter().format, self._log.buffer))

    def view(self, function):
        self._views[function.__name__] = function
        return function

    def application(self, worker):
        async def app(scope, receive, send):
            if scope["type"] == "lifespan":
                return
            self.calls.append((worker, scope["path"]))
            if view := self._views.get(scope["path"].rpartition("/")[2]):
                await view(scope, receive, send)
            elif scope["type"] == "http":
                await send(start())
                await send(body(worker.encode()))
            else:
                await receive()
                await send(ACCEPT)
                while (message := await receive())["type"] == "websocket.receive":
                    await send({**message, "type": "websocket.send"})

        return app

    @asynccontextmanager
    async def lifespan(self, owned):
        self.events.append(f"start {owned.key}")
        yield f"state of {owned.key}"
        self.events.append(f"end {owned.key}")

    def router(self, app, **options):
        defaults = {"key": "/rooms/{key}", "lifespan": self.lifespan, "timeout": WAIT_SECONDS}
        client = options.pop("client", None) or Client(self.endpoint)
        return Router(app, NAME, client=client, **{**defaults, **options})

    async def serve(self, app):
        server = Server(app)
        self.servers.append(server)
        self.assertEqual(await server.start(), {"type": "lifespan.startup.complete"})
        return server

    async def worker(self, name="a", app=None, **options):
        """Start a worker, and wait until all running workers know each other."""
        server = await self.serve(self.router(app or self.application(name), **options))
        membership = _membership(server)
        running = [_membership(each) for each in self.servers if not each.lifespan.task.done()]
        await eventually(lambda: membership.held, "the worker joins")
        await eventually(lambda: all(membership.held.id in each.workers for each in running))
        return server

    async def pair(self, **options):
        """Return the owner of the key "k", and another worker.  ``self.owned`` is that key."""
        owner = await self.worker("a", **options)
        other = await self.worker("b", **options)
        self.owned = await owner.app.claim("k")
        return owner, other

    async def record(self, key):
        return await self.client.get(record_of(NAME, key), detail=True)

    async def released(self, key):
        async def is_released():
            return await self.record(key) is None

        await eventually(is_released, f"the release of {key!r}")

    async def registration(self, server):
        """Return a worker's lease and its record."""
        lease = _membership(server).held.id
        async for item in self.client.keys(workers_prefix(NAME)):
            if item.lease == lease:
                return lease, Worker.of(item)
        raise AssertionError("the worker is not registered")

    async def revoke(self, server):
        await self.client.revoke(_membership(server).held.id)

    def assertNotExecuted(self, response, text=""):
        self.assertEqual((response.status, response.headers[b"retry-after"]), (503, b"1"))
        self.assertIn(text, response.text)

    async def _stop_servers(self):
        for server in self.servers:
            if isinstance(server.app, Middleware) and not server.lifespan.task.done():
                server.app._worker().owners.stopping.begin(0)
            server.shut_down()
        for server in self.servers:
            await asyncio.wait([server.lifespan.task], timeout=WAIT_SECONDS)
            if isinstance(server.app, Middleware):
                await server.app.client.close()


def change_options(server, **changes):
    """Shorten a running worker's timeouts, which a test's preparations could otherwise exceed."""
    options = server.app._worker().owners.table.shared.options
    for name, value in changes.items():
        object.__setattr__(options, name, value)


def _membership(server):
    return server.app._worker().owners._membership


def _in_asyncio(test):
    async def main(self):
        async with Client(self.endpoint) as self.client:
            try:
                async with asyncio.timeout(2 * WAIT_SECONDS):
                    await test(self)
            finally:
                await self._stop_servers()
        self.assertNotIn("Exception in callback", self.log)

    @wraps(test)
    def run(self):
        asyncio.run(main(self))

    return run
