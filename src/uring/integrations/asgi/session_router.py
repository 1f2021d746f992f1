"""The router for sessions that a library keeps."""

import os
import zlib
from datetime import timedelta
from functools import partial
from os import PathLike
from typing import Literal, cast

from attrs import evolve

from uring.client.asyncio import Client
from uring.client.errors import InvalidType
from uring.client.routers.counting.monitor import Monitor
from uring.client.routers.counting.traffic import Tally
from uring.client.routers.options import (
    SUCCESSOR_SECONDS,
    check_forwarding_port,
    check_key_options,
    check_router_name,
)
from uring.client.routers.owners import Owners
from uring.client.routers.session_owners import HERE, SessionOwners
from uring.client.routers.tags import session_key, tag_of
from uring.core.recipes.argument_checks import check_ttl
from uring.integrations.asgi.headers import header_values
from uring.integrations.asgi.host import Host
from uring.integrations.asgi.interface import App, Scope
from uring.integrations.asgi.middleware import Middleware
from uring.integrations.asgi.session_tags import Carrier, CookieCarrier, HeaderCarrier
from uring.integrations.asgi.worker import AsgiWorker

_UNTAGGED = session_key("")


class SessionRouter(Middleware):
    """ASGI middleware that runs all requests of a session in the process that has started it.

    Pass either ``cookie`` or ``header``.  The options that are not listed here are those of
    :class:`Router`.

    With ``header``, an ID without a tag passes unchanged, and a request with two different values
    gets 400.  The router's ``cookie`` is ``HttpOnly``, by default ``SameSite=Lax``, and over HTTPS
    also ``Secure``.  The response that sets it is marked as private, so that a shared cache does
    not give it to other clients.  Cookies ignore ports, so two routers under one host name need
    different cookie names.

    :param cookie: The name of a cookie for the router's own use, for browsers and other clients
        that keep cookies.
    :param header: The header in which the application returns a session's ID, and in which clients
        send it back.
    :param samesite: Pass "none" if your pages run in another site's frame.  The cookie is then
        ``Secure`` and ``Partitioned``, so it needs HTTPS.
    :param idle: A draining worker stops once its sessions have been unused for this long.
    :param ttl: If this worker's machine is lost, its sessions start again after this time.
    :param timeout: How long a request waits for a worker that cannot be reached.
    """

    def __init__(
        self,
        app: App,
        name: str,
        *,
        cookie: str | None = None,
        header: str | None = None,
        samesite: Literal["lax", "none"] = "lax",
        client: Client | None = None,
        drain: float | timedelta = 0,
        successor_timeout: float | timedelta = SUCCESSOR_SECONDS,
        idle: float | timedelta = 60,
        ttl: float | timedelta = 30,
        timeout: float | timedelta = 15,
        shutdown_timeout: float | timedelta = 25,
        listen: str | None = None,
        advertise: str | None = None,
        cert: str | PathLike[str] | None = None,
        cert_key: str | PathLike[str] | None = None,
        plaintext: bool = False,
    ) -> None:
        self._name = check_router_name(name)
        self._carrier = _choose_carrier(cookie, header, samesite)
        super().__init__(app, client, drain)
        self._ttl = check_ttl(ttl)
        options = check_key_options(
            None,
            idle=idle,
            timeout=timeout,
            shutdown_timeout=shutdown_timeout,
            max_keys=1,
            successor_timeout=successor_timeout,
        )
        self._options = evolve(options, keeps_idle_keys=True)
        self._port = check_forwarding_port(
            self._context.configuration,
            listen=listen,
            advertise=advertise,
            cert=cert,
            cert_key=cert_key,
            plaintext=plaintext,
        )

    def _create_owners(self) -> SessionOwners:
        return SessionOwners(self._context, self._name, self._options, self._port, self._ttl)

    def _create_worker(self, host: Host, owners: Owners) -> AsgiWorker:
        worker = super()._create_worker(host, owners)
        cast(SessionOwners, owners).on_restart = worker.monitor.traffic.note_lost_session
        return worker

    def _prepare_app(self, owners: Owners, lifespan: Scope) -> App:
        prefix = session_key(cast(SessionOwners, owners).tag).encode()
        enter = partial(self._carrier.enter, prefix)
        return lambda scope, receive, send: self.app(scope, receive, enter(scope, send))

    def _key_of(self, scope: Scope) -> str:
        owners = cast(SessionOwners, self._worker().owners)
        key = self._carrier.read(scope, owners.knows)
        tag = tag_of(key)
        if tag == owners.tag and not owners.table.shared.is_stopping:
            return tag  # the live key of all own sessions, which needs no routing
        if not tag and _may_be_probe(scope):
            return HERE
        # Keys appear in the log, and a session's ID can be a credential.
        return session_key(tag, f"{zlib.crc32(key.encode() or os.urandom(4)):x}")

    def _tally_for(self, monitor: Monitor, key: str, scope: Scope) -> Tally:
        tally = Tally(monitor.traffic, None)
        if key == HERE:
            tally.local_route = "keyless"
        elif not key.startswith(_UNTAGGED):
            monitor.cookies.requests_with_cookie += 1
        elif isinstance(self._carrier, CookieCarrier) and _needs_session(scope):
            tally.on_status = monitor.cookies.note_cookieless
        return tally


def _choose_carrier(cookie: str | None, header: str | None, samesite: str) -> Carrier:
    if header is None and cookie is not None:
        return CookieCarrier(cookie, samesite)
    if cookie is None and header is not None:
        if samesite != "lax":
            raise InvalidType("samesite applies only to cookie=; remove it")
        return HeaderCarrier(header)
    raise InvalidType(
        'pass either cookie=, as in cookie="worker" for browsers, or header=, as in '
        'header="mcp-session-id" for an ID that the application returns in a header'
    )


def _needs_session(scope: Scope) -> bool:
    return bool(scope["type"] == "websocket" or scope["method"] == "POST")


def _may_be_probe(scope: Scope) -> bool:
    """A health check or a scrape must describe the process that it was sent to."""
    wants_page = any(b"text/html" in each.lower() for each in header_values(scope, b"accept"))
    return scope.get("method") in ("GET", "HEAD") and not wants_page
