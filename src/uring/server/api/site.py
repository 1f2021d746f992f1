"""The HTTP server, which serves REST at the root and the WebSocket API at /uring."""

from collections.abc import Mapping
from typing import Any

from autobahn.twisted.resource import WebSocketResource
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IAddress
from twisted.internet.protocol import Factory
from twisted.logger import Logger
from twisted.web.http import datetimeToString
from twisted.web.resource import Resource
from twisted.web.server import NOT_DONE_YET, Site

from uring.core.engine.interface import Engine
from uring.core.recipes.known_cluster import HEADER
from uring.errors import Forbidden, UpgradeRequired, UringError
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.replies import Response
from uring.request_handlers.job_summary.passes import JobPasses
from uring.server.api.authentication import (
    PROBES,
    Authenticator,
    certificate_name,
    is_about_the_node,
)
from uring.server.api.expected_cluster import cluster_id, expectation_of, require_revision
from uring.server.api.http.connection import UringChannel
from uring.server.api.http.refused_connections import OverflowFactory
from uring.server.api.http.request import UringRequest
from uring.server.api.protected_mode import Authenticators, ProtectedMode
from uring.server.api.rest.base_routes import refuse
from uring.server.api.rest.resource import Rest
from uring.server.api.rest.single_key import PREFIXES, KeyResource
from uring.server.api.websocket.protocol import SessionFactory
from uring.utils.reactor.fair_share import FairShare

SWEEP_SECONDS = 1.0

_log = Logger(namespace="uring.http")
_NO_SOCKET = UpgradeRequired("this path is a WebSocket; connect to ws://HOST:PORT/uring")
_NO_CERTIFICATE = Forbidden(
    "without a client certificate, this port serves only /livez and /readyz; connect by TLS with "
    "a certificate signed by the CA in --client-ca"
)


class Root(Resource):
    """Authenticates each request and dispatches it to the right resource.

    Single-key requests have their own resource that bypasses klein, because klein's routing would
    take longer than the rest of the request.
    """

    isLeaf = True

    def __init__(self, websocket: WebSocketResource) -> None:
        super().__init__()
        self._websocket = websocket

    def render(self, request: Any) -> Any:
        authenticator: Authenticator = request.authenticator
        engine = authenticator.engine
        if request.channel.refusal is not None and request.path not in PROBES:
            request.answer(replies.refused(request.channel.refusal))
            return NOT_DONE_YET
        try:
            expected = expectation_of(request, engine)
        except UringError as error:
            request.answer(replies.refused(error))
            return NOT_DONE_YET
        if not request.has_waited and (
            authenticator.is_unknown(request)
            if engine.is_current()
            else not is_about_the_node(request)
        ):
            engine.catch_up().addBoth(self._caught_up, request)
            return NOT_DONE_YET
        try:
            routes = authenticator.authenticate_request(request)
        except UringError as error:
            request.answer(replies.refused(error))
            return NOT_DONE_YET
        is_stranger = engine.access.required and routes is authenticator.anonymous
        if expected is not None and not is_stranger:
            if not request.is_checked and engine.position().revision < expected.revision:
                checking = Deferred.fromCoroutine(require_revision(engine, expected))
                checking.addBoth(self._checked, request)
                return NOT_DONE_YET
            if not expected.id:
                request.setHeader(HEADER, cluster_id(engine))
            request.is_checked = True
        if request.path.startswith(PREFIXES):
            return routes.keys.render(request)
        if request.path == b"/uring":
            wants_upgrade = request.requestHeaders.hasHeader(b"upgrade")
            if wants_upgrade and (request.method, request.clientproto) == (b"GET", b"HTTP/1.1"):
                channel = request.channel
                rendered = self._websocket.render(request)
                if channel.transport is None:
                    channel.taken_over()
                return rendered
            request.setHeader(b"Upgrade", b"websocket")
            return refuse(request, _NO_SOCKET)
        # Twisted has already consumed the whole path, because this resource is a leaf.  Reset
        # ``prepath`` and ``postpath`` so that klein can route the request.
        request.postpath = request.path.split(b"/")[1:]
        request.prepath = []
        return routes.rest.render(request)

    def _checked(self, failure: Any, request: Any) -> None:
        """Resume a request whose client has seen a revision that this node did not have."""
        if failure is None:
            request.is_checked = True
            self._caught_up(None, request)
        else:
            request.answer(replies.refused(failure.value))

    def _caught_up(self, result: Any, request: Any) -> None:
        """Resume a request that waited for the node to catch up and learn the latest tokens."""
        if request.channel is None:
            return  # the client has disconnected
        turns = request.channel.site.turns
        # Many requests may resume together, so spread them over several reactor iterations.
        if not turns.enter():
            turns.later(lambda: self._caught_up(result, request), True)
            return
        try:
            if result is None or self._opens_while_behind(request):
                request.has_waited = True
                request.render(self)
            else:
                request.answer(replies.refused(result.value))
        finally:
            turns.leave()

    def _opens_while_behind(self, request: Any) -> bool:
        """Allow a WebSocket, which can show the status, unless a valid token might get a 401."""
        header = request.getHeader(b"authorization") or b""
        token = header.decode("latin-1").rpartition(" ")[2]
        authenticator: Authenticator = request.authenticator
        is_doubtful = authenticator.needs_token and authenticator.may_be_new(
            token, request.transport
        )
        return request.path == b"/uring" and not is_doubtful


class UringSite(Site):
    """A Site that enforces limits, checks all timeouts from one timer, and has no access log."""

    requestFactory = UringRequest
    protocol: Any = UringChannel
    displayTracebacks = False

    def __init__(
        self,
        resource: Resource,
        authenticators: Authenticators,
        websockets: SessionFactory,
        passes: JobPasses,
        allowed_hosts: frozenset[str],
        allowed_origins: frozenset[str],
    ) -> None:
        self.clock = websockets.clock
        super().__init__(resource, requestFactory=UringRequest, reactor=self.clock)
        self.timeOut = None  # _sweep() enforces timeouts instead
        self.authenticators = authenticators
        self.limits = websockets.limits
        self.engine = websockets.engine
        self.websockets = websockets
        self._passes = passes
        self.turns = websockets.turns
        self.banner = f"uring/{websockets.version}".encode()
        self.allowed_hosts = allowed_hosts
        self.allowed_origins = allowed_origins
        self.channels: set[UringChannel] = set()
        self.overflow = OverflowFactory(self)
        self.now: float = self.clock.seconds()
        """A cached current time, which :meth:`_sweep` updates.  It is precise enough for the
        connections' long timeouts."""
        self._heads: dict[int, bytes] = {}
        """The cached status line and common headers for each status code.  Cleared every second."""
        self._sweeping: Any = None
        self.noisy = False

    def buildProtocol(self, addr: IAddress | None) -> Any:
        return None if self.is_full else super().buildProtocol(addr)

    @property
    def is_full(self) -> bool:
        """Whether the connection limit has been reached."""
        served = len(self.channels) - len(self.overflow.channels) + len(self.websockets.open)
        return served >= self.limits.connections

    def encode(self, response: Response) -> bytes:
        """Serialize ``response`` for a keep-alive connection."""
        head = self._heads.get(response.code)
        if head is None:
            head = self._heads[response.code] = (
                b"HTTP/1.1 %d %b\r\nServer: %b\r\nDate: %b\r\n"
                b"X-Content-Type-Options: nosniff\r\nCache-Control: no-store\r\n"
            ) % (response.code, replies.phrase(response.code), self.banner, datetimeToString())
        fields = [b"%b: %b\r\n" % field for field in response.headers()]
        return b"%b%b\r\n%b" % (head, b"".join(fields), response.body)

    def log(self, request: Any) -> None:
        """Count the response's status code instead of writing an access log line.

        Logging would take a fifth of the time needed for a small GET request.
        """
        self.count(request.code)

    def count(self, code: int) -> None:
        self.engine.measures.answers[code] += 1

    def startFactory(self) -> None:
        self._sweep()

    def stopFactory(self) -> None:
        self._passes.stop()
        if self._sweeping is not None and self._sweeping.active():
            self._sweeping.cancel()
        self._sweeping = None

    def _sweep(self) -> None:
        now = self.now = self.clock.seconds()
        self._heads.clear()  # The cached headers include the Date.
        self._sweeping = self.clock.callLater(SWEEP_SECONDS, self._sweep)
        for channel in list(self.channels):
            try:
                channel.check(now, self.limits)
            # One failure must not prevent the other connections from being checked.
            except Exception:
                _log.failure("failed to check a connection for timeouts")
                self.channels.discard(channel)

    def close(self) -> None:
        """Close all connections.  WebSocket clients are sent a close frame first."""
        self.websockets.close_all()
        for channel in list(self.channels):
            if channel.transport is not None:
                channel.loseConnection()


class _ProbesChannel(UringChannel):
    """A connection that only serves health probes unless the client presented a certificate."""

    @property
    def refusal(self) -> UringError | None:  # type: ignore[override]
        return _NO_CERTIFICATE if certificate_name(self.transport) is None else None

    def _serve_plain(self, data: bytes) -> bytes:
        # If the client has no certificate, skip the fast parser.  The request must go through the
        # Root resource, which rejects everything but health probes.
        return data if self.refusal else super()._serve_plain(data)


class SiteFactory(Factory):
    """Accepts connections on an additional port, and counts them toward ``site``'s limits."""

    noisy = False
    channel: type[UringChannel]

    def __init__(self, site: UringSite) -> None:
        self.site = site

    def startFactory(self) -> None:
        self.site.doStart()

    def stopFactory(self) -> None:
        self.site.doStop()

    def buildProtocol(self, addr: IAddress | None) -> Any:
        if self.site.is_full:
            return None
        channel = self.channel()
        channel.factory = channel.site = self.site
        return channel


class ProbesFactory(SiteFactory):
    """Serves all of ``site`` to clients with a certificate, and only health probes to others."""

    channel = _ProbesChannel


def make_site(
    engine: Engine,
    limits: Limits,
    allowed_hosts: frozenset[str],
    reactor: Any,
    version: str,
    bounds: Mapping[str, float] | None = None,
    allowed_origins: frozenset[str] = frozenset(),
    turns: FairShare | None = None,
    protected_mode: ProtectedMode | None = None,
) -> UringSite:
    """Return the site that serves ``engine``.

    The Host header must be one of ``allowed_hosts``, a loopback name, or the address that the
    client connected to.  Web pages from ``allowed_origins`` get the same access as the node's own
    pages.  ``bounds`` are the limits to report in /metrics.
    """
    turns = FairShare(reactor) if turns is None else turns
    passes = JobPasses(engine, reactor)

    def make_routes(engine: Engine) -> tuple[KeyResource, Any]:
        rest = Rest(
            engine,
            limits,
            passes,
            reactor,
            version,
            counts=lambda: (len(site.channels), len(sessions.open)),
            bounds=bounds or {},
        )
        return KeyResource(engine), rest.app.resource()

    trusted = untrusted = Authenticator(engine, limits, reactor, make_routes)
    if protected_mode is not None:
        untrusted = Authenticator(engine, limits, reactor, make_routes, protected_mode.refusal)
    authenticators = Authenticators(trusted, untrusted, protected_mode)
    sessions = SessionFactory(authenticators, limits, reactor, version, turns)
    root = Root(WebSocketResource(sessions))
    site = UringSite(root, authenticators, sessions, passes, allowed_hosts, allowed_origins)
    return site
