"""The base of the routers whose requests name a key."""

import inspect
from collections.abc import Callable, Sequence
from contextlib import AbstractAsyncContextManager
from datetime import timedelta
from typing import Any

from attrs import evolve

from uring.client.asyncio import Client
from uring.client.errors import InvalidType
from uring.client.routers.counting.monitor import Monitor
from uring.client.routers.counting.traffic import Tally
from uring.client.routers.live_key import LiveKey
from uring.client.routers.owners import Owners
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import App, Scope
from uring.integrations.asgi.keys import KeyExtractor, KeyFunction, root_paths
from uring.integrations.asgi.middleware import Middleware
from uring.integrations.asgi.owned import Owned, owned_of
from uring.integrations.asgi.worker import AsgiWorker

type KeyLifespan = Callable[[Owned], AbstractAsyncContextManager[Any]]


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


class KeyedMiddleware(Middleware):
    def __init__(
        self,
        app: App,
        key: str | Sequence[str] | KeyFunction,
        client: Client | None,
        drain: float | timedelta = 0,
        has_folders: bool = False,
    ) -> None:
        super().__init__(app, client, drain)
        self._keys = KeyExtractor(key, has_folders)
        self._keys.roots = root_paths(app, {})

    def _prepare_app(self, owners: Owners, lifespan: Scope) -> App:
        self._keys.roots = root_paths(self.app, lifespan)
        return self.app

    def _create_worker(self, host: Host, owners: Owners) -> AsgiWorker:
        worker = super()._create_worker(host, owners)
        note_call = worker.monitor.traffic.recent.calls.append
        worker.host = evolve(host, note_call=note_call, conceal=self._keys.conceal)
        return worker

    def _key_of(self, scope: Scope) -> str | None:
        return self._keys.of(scope)

    def _tally_for(self, monitor: Monitor, key: str, scope: Scope) -> Tally:
        if not monitor.pattern.has_had_key:
            monitor.pattern.note_key()
        return Tally(monitor.traffic, key)
