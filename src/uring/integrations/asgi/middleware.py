"""The base of all routers, however their keys get owners."""

import asyncio
import contextvars
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import timedelta
from http import HTTPStatus

from uring.client.asyncio import Client
from uring.client.errors import InvalidType
from uring.client.internal import context_of
from uring.client.routers.counting.monitor import Monitor
from uring.client.routers.counting.traffic import Tally
from uring.client.routers.owners import Owners
from uring.core.recipes.argument_checks import TTL_SECONDS_MAX, check_seconds
from uring.integrations.asgi.bypass import lift_refusal, refuse_bypass
from uring.integrations.asgi.claims import Claims
from uring.integrations.asgi.draining import closing_connection, drained_on_sigterm
from uring.integrations.asgi.exchange import answer, status_of
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import App, Message, Receive, Scope, Send
from uring.integrations.asgi.key_sources import InvalidKey
from uring.integrations.asgi.lifespan import ServerLifespan
from uring.integrations.asgi.servers import Uvicorn
from uring.integrations.asgi.signals import on_exit_signal
from uring.integrations.asgi.threads import check_thread_libraries
from uring.integrations.asgi.worker import AsgiWorker

NO_LIFESPAN = (
    "the router is not running, because it has received no lifespan events; wrap the outermost "
    "application instead of a mounted one, run uvicorn or granian with the lifespan enabled, and "
    "in tests, use `with TestClient(app) as client:`"
)
OUTSIDE_LIFETIME = (
    "the router is not running, because it starts after the application and stops before it"
)


class NotRunning(RuntimeError):
    """The application is starting up or shutting down, so the same call can succeed later."""


class Middleware(ABC):
    app: App
    """The wrapped application."""
    client: Client
    """The client through which the router reaches the cluster."""

    def __init__(self, app: App, client: Client | None, drain: float | timedelta) -> None:
        if not callable(app):
            raise InvalidType(f"the first argument must be an ASGI application, not {app!r}")
        if client is not None and not isinstance(client, Client):
            raise InvalidType(f"client must be a uring.client.asyncio.Client, not {client!r}")
        self.app = app
        self.client = Client() if client is None else client
        self._closes_client = client is None
        self._context = context_of(self.client)
        self._drain = check_seconds("drain", drain, 0, TTL_SECONDS_MAX)
        self._workers: dict[asyncio.AbstractEventLoop, AsgiWorker] = {}
        self._lifespan_loops: list[asyncio.AbstractEventLoop] = []
        self._latest_workers: dict[asyncio.AbstractEventLoop, AsgiWorker | None] = {}
        """Like ``_workers``, but with None during a startup, and kept until the next startup."""
        refuse_bypass(app, type(self).__name__)

    @property
    def is_stopping(self) -> bool:
        """Whether this worker's stop has begun.  Any thread can read it.

        It is false during a drain.  Once true, it stays so until the router starts again.  If the
        router runs in several event loops, each of them sees its own stop, and other threads see
        true once all of them have begun to stop.

        It changes only while the event loop runs, and with hypercorn's worker processes, only after
        their requests have ended.  A key's socket, or its event stream in a ``RingRouter``, can be
        interrupted before it sees the change.
        """
        latest = self._latest_workers.copy()  # another thread can change it
        workers = list(latest.values())
        with suppress(RuntimeError, KeyError):  # this thread has no loop, or another one
            workers = [latest[asyncio.get_running_loop()]]
        return bool(workers) and all(each is not None and each.is_stopping for each in workers)

    @abstractmethod
    def _create_owners(self) -> Owners: ...

    @abstractmethod
    def _prepare_app(self, owners: Owners, lifespan: Scope) -> App:
        """Return the application that a starting worker calls for its own keys."""

    @abstractmethod
    def _key_of(self, scope: Scope) -> str | None:
        """Return the request's key, if it has one.  Raises InvalidKey."""

    @abstractmethod
    def _tally_for(self, monitor: Monitor, key: str, scope: Scope) -> Tally: ...

    def _create_worker(self, host: Host, owners: Owners) -> AsgiWorker:
        return AsgiWorker(self._context, host, owners)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if not self._workers:
            lift_refusal(self.app)
        kind = scope["type"]
        if kind == "lifespan":
            await self._lifespan(scope, receive, send)
            return
        worker = self._workers.get(asyncio.get_running_loop()) if self._workers else None
        if worker is not None:
            # A request that the program sends to its own router has not come through the server.
            state = scope.setdefault("state", {})
            state.update(worker.host.scope["state"] | state)
            if worker.is_draining:
                send = closing_connection(scope, send)
        try:
            key = self._key_of(scope) if kind in ("http", "websocket") else None
            if key is not None:
                worker = worker or self._worker()
        except NotRunning as error:
            text = f"the request was not executed: {error}"
            await answer(scope, send, HTTPStatus.SERVICE_UNAVAILABLE, text)
            return
        except InvalidKey as error:
            if worker is not None:
                worker.monitor.traffic.requests["rejected"] += 1
            await answer(scope, send, HTTPStatus.BAD_REQUEST, str(error))
            return
        if key is None:
            with Claims():
                await self.app(scope, receive, _count_keyless(worker, scope, send))
            return
        assert worker is not None
        tally = self._tally_for(worker.monitor, key, scope)
        try:
            await worker.handle(key, scope, receive, send, tally)
        except Exception:
            tally.count(HTTPStatus.INTERNAL_SERVER_ERROR)
            raise
        finally:
            if not tally.is_counted:  # saves a call for most requests
                tally.count()

    def _worker(self) -> AsgiWorker:
        loop = asyncio.get_running_loop()
        worker = self._workers.get(loop)
        if worker is not None:
            return worker
        if loop in self._lifespan_loops:
            raise NotRunning(OUTSIDE_LIFETIME)
        raise RuntimeError(NO_LIFESPAN)

    async def _lifespan(self, scope: Scope, receive: Receive, send: Send) -> None:
        scope.setdefault("state", {})
        running = self._run(scope, contextvars.copy_context())
        loop = asyncio.get_running_loop()
        self._lifespan_loops.append(loop)
        self._latest_workers[loop] = self._workers.get(loop)
        for each in self._latest_workers.copy():
            if each not in self._lifespan_loops:
                self._latest_workers.pop(each, None)
        try:
            await ServerLifespan(running, receive, send).run(self.app, scope)
        finally:
            self._lifespan_loops.remove(loop)

    @asynccontextmanager
    async def _run(self, scope: Scope, variables: contextvars.Context) -> AsyncIterator[None]:
        loop = asyncio.get_running_loop()
        if loop in self._workers:
            raise RuntimeError("it is already running in this event loop")
        own = {name: scope[name] for name in ("state", "app") if name in scope}
        own["state"] = dict(own["state"])  # granian clears it while requests can still arrive
        server = Uvicorn.starting(scope)
        check_thread_libraries()
        async with AsyncExitStack() as stack:
            if self._closes_client:
                stack.push_async_callback(self.client.close)
            owners = self._create_owners()
            app = self._prepare_app(owners, scope)
            host = Host(app, loop, self._context.runtime.seconds, own, variables, server)
            worker = self._create_worker(host, owners)
            if server is not None:
                watching = self._context.runtime.spawn(self._watch(server, worker))
                stack.callback(watching.cancel)
            await owners.start(worker)
            stack.enter_context(worker.monitor.running())
            self._workers[loop] = worker
            self._latest_workers[loop] = worker
            stack.callback(self._workers.pop, loop)
            if server is None:
                stack.enter_context(on_exit_signal(worker.stop))
            if self._drain:
                stack.enter_context(drained_on_sigterm(worker, self._drain))
            stack.push_async_callback(worker.close)
            yield

    async def _watch(self, server: Uvicorn, worker: AsgiWorker) -> None:
        # After gunicorn's SIGHUP, a RingRouter's startup waits for the previous worker's exit.
        await server.beat_until(lambda: worker in self._workers.values())
        await server.wait_for_stop()
        worker.stop(server.is_accepting)
        await server.beat_until(lambda: worker.owners.stopping.is_over)


def _count_keyless(worker: AsgiWorker | None, scope: Scope, send: Send) -> Send:
    """Count a request without a key, and return the application's ``send``."""
    if worker is None or scope["type"] not in ("http", "websocket"):
        return send
    worker.monitor.traffic.requests["keyless"] += 1
    pattern = worker.monitor.pattern
    # A CORS preflight succeeds on any path, and lacks the request's headers and cookies.
    if not pattern.is_collecting or scope.get("method") == "OPTIONS":
        return send
    path = scope["path"]

    def send_observed(message: Message) -> Awaitable[None]:
        if status := status_of(message):
            pattern.note_keyless(path, status)
        return send(message)

    return send_observed
