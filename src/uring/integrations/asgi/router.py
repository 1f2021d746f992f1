"""The router for state in memory."""

from collections.abc import Sequence
from datetime import timedelta
from os import PathLike
from typing import cast

from attrs import evolve

from uring.client.asyncio import Client
from uring.client.routers.options import (
    SUCCESSOR_SECONDS,
    check_forwarding_port,
    check_key_options,
    check_router_name,
)
from uring.client.routers.recorded_owners import RecordedOwners
from uring.core.recipes.argument_checks import check_timeout, check_ttl
from uring.integrations.asgi.claims import keep_for_caller
from uring.integrations.asgi.interface import App
from uring.integrations.asgi.keyed_middleware import KeyedMiddleware, KeyLifespan, for_live_keys
from uring.integrations.asgi.keys import KeyFunction
from uring.integrations.asgi.owned import Owned, owned_of

IDLE_SECONDS = 300


class Router(KeyedMiddleware):
    """ASGI middleware that runs all requests for one key in one process.

    Raises ValueError or TypeError for an invalid argument.  Times are seconds or timedeltas.

    :param app: The ASGI application.
    :param name: The name that all workers of this service share.
    :param key: A pattern such as ``/chats/{key}``, ``?room={key}``, ``X-Tenant: {key}`` or
        ``Cookie: cart={key}``, a list of patterns, or a function that returns the key for an ASGI
        scope.  Requests without a key run where they arrive.  If a pattern names a cookie or
        ``Authorization``, the cluster and the log get only digests of the keys.
    :param lifespan: Called with an :class:`Owned` when this process becomes a key's owner.  It
        returns an async context manager, which stays entered until the key leaves, and whose value
        is ``owned.state``.
    :param client: An asyncio client.  By default, the router creates one from the environment.
    :param drain: After SIGTERM, how long this worker goes on serving its keys while they are in
        use.  Other workers take the new ones.
    :param successor_timeout: A drain ends after this long without a worker that takes new keys.
        Raise it if your application takes longer to start.
    :param idle: How long a key stays after its last request, socket or task has ended.  The default
        is five minutes with a ``lifespan``.  Without one, keys stay while the process runs.
    :param ttl: If this worker is cut off from the cluster, it loses its keys within this time.
    :param silent_for: How long the keys stay while this worker's event loop is blocked.  A
        suspended process, as after Ctrl-Z, loses them after ``ttl``.
    :param timeout: How long a request waits for its key, and a lifespan may take to start.
    :param shutdown_timeout: How long a stopping worker lets requests and tasks finish.  Its
        lifespans begin their exits at most three seconds later.
    :param max_keys: How many keys this worker owns at most, up to 9,000.
    :param listen: The ``host:port`` on which other workers forward requests.  By default, it is
        ``advertise``, or else a free port on loopback.
    :param advertise: The ``host`` or ``host:port`` at which other workers reach this one.
    :param cert: The file of a certificate for the advertised host, with which this worker receives
        requests by TLS.  Other workers verify it with their client's ``ca``.
    :param cert_key: The file of the certificate's private key, unless ``cert`` contains it.
    :param plaintext: Pass True to receive requests without TLS, although the address is not
        loopback or the cluster uses TLS.
    """

    def __init__(
        self,
        app: App,
        name: str,
        *,
        key: str | Sequence[str] | KeyFunction,
        lifespan: KeyLifespan | None = None,
        client: Client | None = None,
        drain: float | timedelta = 0,
        successor_timeout: float | timedelta = SUCCESSOR_SECONDS,
        idle: float | timedelta | None = None,
        ttl: float | timedelta = 30,
        silent_for: float | timedelta | None = 60,
        timeout: float | timedelta = 15,
        shutdown_timeout: float | timedelta = 25,
        max_keys: int = 5000,
        listen: str | None = None,
        advertise: str | None = None,
        cert: str | PathLike[str] | None = None,
        cert_key: str | PathLike[str] | None = None,
        plaintext: bool = False,
    ) -> None:
        self._name = check_router_name(name)
        super().__init__(app, key, client, drain)
        self._ttl = check_ttl(ttl)
        self._silent_for = check_timeout("silent_for", silent_for)
        options = check_key_options(
            for_live_keys(lifespan),
            idle=IDLE_SECONDS if idle is None else idle,
            timeout=timeout,
            shutdown_timeout=shutdown_timeout,
            max_keys=max_keys,
            successor_timeout=successor_timeout,
        )
        # Without a lifespan, nothing ends a key's state, so releasing the key would strand it.
        self._options = evolve(options, keeps_idle_keys=lifespan is None and idle is None)
        self._port = check_forwarding_port(
            self._context.configuration,
            listen=listen,
            advertise=advertise,
            cert=cert,
            cert_key=cert_key,
            plaintext=plaintext,
        )

    def _create_owners(self) -> RecordedOwners:
        return RecordedOwners(
            self._context,
            self._name,
            self._options,
            self._port,
            self._ttl,
            self._silent_for,
            has_digests=self._keys.is_secret,
        )

    async def claim(self, key: str) -> Owned:
        """Make this process the owner of a key that the server has invented, such as a run's ID.

        The key's lifespan has started when this returns, and the key does not become idle while the
        calling request or socket is open.  Raises Conflict if the key has an owner, and Unavailable
        if this worker is stopping, is full or cannot reach the cluster.
        """
        owners = cast(RecordedOwners, self._worker().owners)
        return owned_of(await owners.claim(self._keys.check(key), keep_for_caller))
