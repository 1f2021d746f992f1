"""The router for data on the workers' disks."""

from collections.abc import Sequence
from datetime import timedelta
from os import PathLike
from typing import cast

from uring.client import VnodeStorage
from uring.client.asyncio import Client
from uring.client.named_rings.options import check_worker_options
from uring.client.named_rings.storage import binder_of
from uring.client.named_rings.storage_checks import check_storage
from uring.client.routers.options import check_forwarding_port, check_key_options
from uring.client.routers.ring_owners import RingOwners
from uring.core.recipes.argument_checks import check_timeout
from uring.integrations.asgi.interface import App
from uring.integrations.asgi.keyed_middleware import KeyedMiddleware, KeyLifespan, for_live_keys
from uring.integrations.asgi.keys import KeyFunction


class RingRouter(KeyedMiddleware):
    """ASGI middleware that joins a ring, and runs each request on the worker that has its key.

    The ring must exist.  The startup fails if the ring refuses the worker, but not if the cluster
    is unreachable.  The options that are not listed here are those of :class:`Router` and of
    :meth:`uring.client.sync.Ring.join`.

    :param name: The name of the ring.
    :param storage: Your data, as a :class:`FolderStorage` or another :class:`VnodeStorage`.  With
        a ``FolderStorage``, a key gets 400 if it starts with a slash, has a backslash or NUL, or
        has the segment ``.`` or ``..``.  Only ``{key:str}`` and functions admit ``org/team``.
    :param timeout: How long a request waits for its key, and a vnode's keys may take to end.
    :param shutdown_timeout: How long a stop or a move waits for long requests and tasks.
    :param max_keys: How many keys are live at most.  The longest idle one ends for a new one.
    """

    def __init__(
        self,
        app: App,
        name: str,
        *,
        key: str | Sequence[str] | KeyFunction,
        storage: VnodeStorage,
        worker: str,
        directory: str | PathLike[str] | None,
        lifespan: KeyLifespan | None = None,
        client: Client | None = None,
        idle: float | timedelta = 300,
        ttl: float | timedelta = 10,
        timeout: float | timedelta = 15,
        shutdown_timeout: float | timedelta = 25,
        max_keys: int = 5000,
        weight: int = 1,
        parallel: int = 2,
        listen: str | None = None,
        advertise: str | None = None,
        cert: str | PathLike[str] | None = None,
        cert_key: str | PathLike[str] | None = None,
        plaintext: bool = False,
    ) -> None:
        super().__init__(app, key, client, has_folders=binder_of(storage) is not None)
        check_storage(self._context.runtime, storage)
        self._name = self.client.ring(name).name
        self._storage = storage
        self._options = check_key_options(
            for_live_keys(lifespan),
            idle=idle,
            timeout=timeout,
            shutdown_timeout=shutdown_timeout,
            max_keys=max_keys,
        )
        port = check_forwarding_port(
            self._context.configuration,
            listen=listen,
            advertise=advertise,
            cert=cert,
            cert_key=cert_key,
            plaintext=plaintext,
        )
        self._join_options = check_worker_options(
            port,
            worker=worker,
            directory=directory,
            value="",
            ttl=ttl,
            weight=weight,
            parallel=parallel,
        )

    def _create_owners(self) -> RingOwners:
        return RingOwners(
            self._context, self._name, self._options, self._join_options, self._storage
        )

    async def leave(self, timeout: float | timedelta | None = None) -> bool:
        """Hand all vnodes over to other workers, and leave the ring, but go on forwarding.

        Returns True once that is done, or False after ``timeout`` seconds.  Raises Conflict if no
        other worker is running.  Call it from a request without a key, because a vnode cannot move
        while one of its requests runs.
        """
        owners = cast(RingOwners, self._worker().owners)
        return await owners.leave(check_timeout("timeout", timeout))
