"""Authenticates each request and selects the routes that enforce its token's permissions."""

from collections.abc import Callable
from typing import Any

from attrs import define, field, frozen

from uring.core.auth.permissions import READ
from uring.core.auth.tokens import Token
from uring.core.engine.interface import Engine
from uring.errors import Unauthorized
from uring.request_handlers.auth.authorization import WHO, Guard
from uring.request_handlers.auth.token_guards import TokenGuards
from uring.request_handlers.client_limits import Limits
from uring.server.api.dashboard import ASSETS
from uring.server.api.rest.single_key import KeyResource

PUBLIC = frozenset(
    (
        b"/",
        b"/livez",
        b"/readyz",
        b"/version",
        b"/openapi.json",
        b"/asyncapi.json",
        b"/dashboard",
        *(b"/dashboard/" + name.encode() for name in ASSETS),
    )
)
"""The paths that don't require a token."""

STATUS = b"/status"
"""The path of the status endpoint.  A node that isn't a cluster member serves it without a token.
Such a node can't verify tokens, but must still be able to report what is wrong."""

PROBES = frozenset((b"/livez", b"/readyz"))
"""The health probes, which don't require a client certificate on the --http port."""

_ABOUT_THE_NODE = PUBLIC | {
    STATUS,
    b"/cluster",
    b"/cluster/findings",
    b"/cluster/timeline",
    b"/disk/probe",
    b"/metrics",
    b"/warnings",
}

type MakeRoutes = Callable[[Engine], tuple[KeyResource, Any]]


def is_about_the_node(request: Any) -> bool:
    """Return whether any node can serve ``request`` at any time, even without a leader.

    Such requests ask about the node itself or the members it knows, rather than about keys.
    """
    is_member = request.method == b"GET" and request.path.startswith((b"/node/", b"/uring/"))
    return is_member or request.path in _ABOUT_THE_NODE


@frozen(eq=False)
class TokenRoutes:
    """The REST resources that serve the requests of one access token.

    ``keys`` serves single keys, and ``rest`` all other routes.  ``guard`` wraps the engine, and
    rejects whatever the token does not permit.
    """

    guard: Guard
    keys: KeyResource
    rest: Any


@define(eq=False)
class Authenticator:
    """Selects the routes for a request by its token, or else by its client certificate."""

    engine: Engine
    limits: Limits
    clock: Any
    make_routes: MakeRoutes
    without_tokens: str | None = None
    """See :attr:`Guard.without_tokens`."""
    public: TokenRoutes = field(init=False)
    """The routes for the paths in PUBLIC, which need no authentication."""
    anonymous: TokenRoutes = field(init=False)
    """The routes for requests without a token.  They reject every request once a token exists."""
    _guards: TokenGuards = field(init=False)
    _by_token: dict[Token, TokenRoutes] = field(factory=dict, init=False)

    def __attrs_post_init__(self) -> None:
        self._guards = TokenGuards(self.engine, self.limits, self.clock, self.without_tokens)
        guard = self._guards.anonymous
        self.anonymous = TokenRoutes(guard, *self.make_routes(guard))
        self.public = TokenRoutes(guard, *self.make_routes(self.engine))
        self.engine.access.on_change.append(self._drop_removed_tokens)

    @property
    def needs_token(self) -> bool:
        """Whether this authenticator's clients are refused without a token or a role."""
        return self.engine.access.required or self.without_tokens is not None

    def authenticate_request(self, request: Any) -> TokenRoutes:
        """Return the routes for ``request``, based on its token or client certificate.

        Raises Unauthorized if credentials are required but missing.  If the request has a token,
        this can also raise any error that :meth:`authenticate` raises.
        """
        if request.path in PUBLIC or (request.path == STATUS and not self.engine.is_member):
            return self.public
        if not self.engine.access.required:
            self.anonymous.guard.require(READ)
            return self.anonymous
        given = request.requestHeaders.getRawHeaders(b"authorization", [])
        is_websocket = request.path == b"/uring" and request.requestHeaders.hasHeader(b"upgrade")
        if not given:
            name = certificate_name(request.transport)
            routes = self.authenticate_certificate(name)
            # A WebSocket client may still send its token in a message after the handshake.
            if routes is self.anonymous and not is_websocket:
                has = "" if name is None else f"the certificate {name[:255]!r} has no role, so "
                raise Unauthorized(f"{has}a token is required: {WHO}")
            return routes
        if len(given) > 1:
            raise Unauthorized("send only one Authorization header")
        address = getattr(request.getClientAddress(), "host", "")
        return self.authenticate_header(given[0].decode("latin-1"), address)

    def authenticate_certificate(self, name: str | None) -> TokenRoutes:
        """Return the routes for a client that sent no token.

        ``name`` is the name in the client's certificate (see :func:`certificate_name`), or None.
        """
        return self._routes_of(self._guards.for_certificate(name).token)

    def authenticate_header(
        self, authorization: str | None, address: str, transport: Any = None
    ) -> TokenRoutes:
        """Return the routes for the token in an Authorization header.

        Without a header, the client's certificate is used instead.  Raises the same errors as
        :meth:`authenticate`.
        """
        if authorization is None or not self.engine.access.required:
            return self.authenticate_certificate(certificate_name(transport))
        return self._routes_of(self._guards.for_header(authorization, address).token)

    def authenticate(self, text: str, address: str) -> TokenRoutes:
        """Return the routes for the token ``text``, sent by a client at ``address``.

        Raises Unauthorized if the token is invalid, TooManyFailures if the address has sent too
        many invalid tokens, or Unavailable if this node can't verify tokens at the moment.
        """
        return self._routes_of(self._guards.authenticate(text, address).token)

    def is_unknown(self, request: Any) -> bool:
        """Return whether ``request`` needs a token but has none that this node recognizes.

        The token may have just been created on another node, so the caller should wait for this
        node to catch up before rejecting the request.  The result is also True for a WebSocket
        handshake without a token, because the client may send its token in a later message.
        """
        given = request.requestHeaders.getRawHeaders(b"authorization", [b""])
        if not self.needs_token:  # a given token may be the cluster's first one
            return bool(given[0]) and not is_about_the_node(request)
        return request.path not in PUBLIC and self.keys_of(given[0], request.transport) is None

    def may_be_new(self, token: str, transport: Any) -> bool:
        """Return whether a client has a token or certificate that this node may yet learn of."""
        access = self.engine.access
        if token:
            return access.find(token) is None
        name = certificate_name(transport) if access.required else None
        return name is not None and access.find_certificate(name) is None

    def keys_of(self, authorization: bytes, transport: Any = None) -> KeyResource | None:
        """Return the single-key routes for a request on the HTTP fast path.

        The client is identified by the ``authorization`` header, or by its certificate if the
        header is empty.  Return None if authentication fails for any reason.  The request then goes
        to twisted.web, where :meth:`authenticate_request` rejects it.
        """
        access = self.engine.access
        if not access.is_current:
            return None
        if not (authorization or self.needs_token):
            return self.anonymous.keys
        if not authorization:
            token = access.find_certificate(certificate_name(transport))
        elif authorization[:7].lower() == b"bearer ":
            token = access.find(authorization[7:].decode("latin-1").strip())
        else:
            return None
        return None if token is None else self._routes_of(token).keys

    def _routes_of(self, token: Token | None) -> TokenRoutes:
        if token is None:
            return self.anonymous
        found = self._by_token.get(token)
        if found is None:
            guard = self._guards.for_token(token)
            found = self._by_token[token] = TokenRoutes(guard, *self.make_routes(guard))
        return found

    def _drop_removed_tokens(self) -> None:
        knows = self.engine.access.knows
        self._by_token = {token: each for token, each in self._by_token.items() if knows(token)}


def certificate_name(transport: Any) -> str | None:
    """Return the name in the client's verified certificate, or None if it sent none.

    See :class:`uring.raft_node.peers.tls.ClientTls`.
    """
    get_handle = getattr(transport, "getHandle", None)
    return getattr(get_handle(), "client_name", None) if get_handle else None
