"""What all routers do, however their keys get owners."""

from __future__ import annotations

import asyncio
import contextvars
import inspect
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from http import HTTPStatus
from typing import Any, TypeAlias

from uring.client.asyncio import Client
from uring.client.errors import InvalidType
from uring.client.internal import context_of
from uring.client.routers.live_key import LiveKey
from uring.client.routers.owners import Owners
from uring.integrations.asgi.claims import Claims
from uring.integrations.asgi.exchange import answer
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import App, Receive, Scope, Send
from uring.integrations.asgi.keys import InvalidKey, KeyExtractor, KeyFunction, root_paths
from uring.integrations.asgi.lifespan import Lifespan
from uring.integrations.asgi.owned import Owned, owned_of
from uring.integrations.asgi.servers import Uvicorn, on_exit_signal
from uring.integrations.asgi.worker import Worker

KeyLifespan: TypeAlias = Callable[[Owned], AbstractAsyncContextManager[Any]]
NOT_RUNNING = (
    "the router is not running, because it has received no lifespan events; wrap the outermost "
    "application instead of a mounted one, run uvicorn or granian with the lifespan enabled, and "
    "in tests, use `with TestClient(app) as client:`"
)


def for_live_keys(
    lifespan: KeyLifespan | None,
) -> Callable[[LiveKey], AbstractAsyncContextManager[Any]] | None:
    """Check the ``lifespan`` option, and adapt it to the client's representation of a key."""
    if lifespan is None:
        return None
    is_bare = (
        inspect.isasyncgenfunction(lifespan)
        or inspect.isgeneratorfunction(lifespan)
        or inspect.iscoroutinefunction(lifespan)
    )
    if is_bare or not callable(lifespan):
        raise InvalidType(
            "lifespan must return an async context manager; write an `async def` function that "
            "yields, and decorate it with @contextlib.asynccontextmanager"
        )
    return lambda live: lifespan(owned_of(live))


class Middleware(ABC):
    app: App
    """The wrapped application."""
    client: Client
    """The client through which the router reaches the cluster."""

    def __init__(self, app: App, key: str | KeyFunction, client: Client | None) -> None:
        if not callable(app):
            raise InvalidType(f"the first argument must be an ASGI application, not {app!r}")
        if client is not None and not isinstance(client, Client):
            raise InvalidType(f"client must be a uring.client.asyncio.Client, not {client!r}")
        self.app = app
        self.client = Client() if client is None else client
        self._closes_client = client is None
        self._context = context_of(self.client)
        self._keys = KeyExtractor(key)
        self._keys.roots = root_paths(app, {})
        self._workers: dict[asyncio.AbstractEventLoop, Worker] = {}

    @abstractmethod
    def _create_owners(self) -> Owners: ...

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        kind = scope["type"]
        if kind == "lifespan":
            scope.setdefault("state", {})
            running = self._run(scope, contextvars.copy_context())
            await Lifespan(running, receive, send).run(self.app, scope)
            return
        try:
            key = self._keys.of(scope) if kind in ("http", "websocket") else None
        except InvalidKey as error:
            await answer(scope, send, HTTPStatus.BAD_REQUEST, str(error))
            return
        if key is None:
            with Claims():
                await self.app(scope, receive, send)
        else:
            await self._worker().handle(key, scope, receive, send)

    def _worker(self) -> Worker:
        worker = self._workers.get(asyncio.get_running_loop())
        if worker is None:
            raise RuntimeError(NOT_RUNNING)
        return worker

    @asynccontextmanager
    async def _run(self, scope: Scope, variables: contextvars.Context) -> AsyncIterator[None]:
        loop = asyncio.get_running_loop()
        if loop in self._workers:
            raise RuntimeError("it is already running in this event loop")
        own = {name: scope[name] for name in ("state", "app") if name in scope}
        own["state"] = dict(own["state"])  # granian clears it while requests can still arrive
        self._keys.roots = root_paths(self.app, scope)
        server = Uvicorn.starting(scope)
        host = Host(self.app, loop, self._context.runtime.seconds, own, variables, server)
        async with AsyncExitStack() as stack:
            if self._closes_client:
                stack.push_async_callback(self.client.close)
            worker = Worker(self._context, host, self._create_owners())
            if server is not None:
                watching = self._context.runtime.spawn(self._watch(server, worker))
                stack.callback(watching.cancel)
            await worker.owners.start(worker)
            self._workers[loop] = worker
            stack.callback(self._workers.pop, loop)
            if server is None:
                stack.enter_context(on_exit_signal(worker.stop))
            stack.push_async_callback(worker.close)
            yield

    async def _watch(self, server: Uvicorn, worker: Worker) -> None:
        # After gunicorn's SIGHUP, a RingRouter's startup waits for the previous worker's exit.
        await server.beat_until(lambda: worker in self._workers.values())
        await server.wait_for_stop()
        worker.stop(server.is_accepting)
        await server.beat_until(lambda: worker.owners.stopping.is_over)
