"""While a cluster has no tokens, only local clients and those with a certificate may use it."""

import socket
from collections.abc import Callable
from ipaddress import ip_address
from typing import Any

from attrs import define, field, frozen

from uring.server.api.authentication import Authenticator, certificate_name
from uring.server.api.http.request import host_name
from uring.utils.inputs.addresses import canonical

PROXY_HEADERS = (
    b"forwarded",
    b"via",
    b"x-forwarded-for",
    b"x-forwarded-host",
    b"x-forwarded-proto",
    b"x-real-ip",
)


@frozen
class ProtectedMode:
    """Without this mode, as with --insecure, a cluster without tokens serves every client."""

    own_hosts: frozenset[str]
    """The hosts that the node advertises or listens on.  Those of --allow-host and of its
    certificate do not count, because they may name a proxy."""
    refusal: str
    """What the other clients are told."""

    def is_local(self, transport: Any, host_header: bytes) -> bool:
        """Return whether a client is on this machine, and addresses the node itself."""
        own = getattr(transport.getHost(), "host", None)
        peer = getattr(transport.getPeer(), "host", None)  # None on a Unix socket
        if peer is not None and not (peer == own or _is_loopback(peer) or _is_this_machine(peer)):
            return False
        # Some gRPC libraries send no host at all, or a list of endpoints.
        host = host_name(host_header.decode("latin-1"))
        if host is None or _is_loopback(host):
            return True
        return canonical(host) in self.own_hosts or _unmapped(host) == _unmapped(own or "")


@frozen
class Authenticators:
    """One authenticator for the clients that need no token while none exists, one for the rest."""

    trusted: Authenticator
    untrusted: Authenticator
    mode: ProtectedMode | None

    def for_connection(self, transport: Any) -> ConnectionAuthenticators:
        return ConnectionAuthenticators(self, transport)


@define(eq=False)
class ConnectionAuthenticators:
    """Selects the authenticator for each request on one connection."""

    _all: Authenticators
    _transport: Any
    _host: bytes | None = field(default=None, init=False)
    _is_local: bool = field(default=False, init=False)
    """The result for ``_host``.  It takes system calls, and a client rarely changes its Host."""

    def select(self, host_header: bytes, has_header: Callable[[bytes], bool]) -> Authenticator:
        """``has_header`` takes a name in lower case, and returns whether the request has it."""
        mode = self._all.mode
        if mode is None:
            return self._all.trusted
        if host_header != self._host:
            self._host = host_header
            self._is_local = mode.is_local(self._transport, host_header)
        is_forwarded = any(map(has_header, PROXY_HEADERS))
        if (self._is_local and not is_forwarded) or certificate_name(self._transport) is not None:
            return self._all.trusted
        return self._all.untrusted


def _unmapped(host: str) -> str:
    """Return ``host`` without a zone, or the prefix that an IPv6 socket puts before IPv4."""
    try:
        address = ip_address(host.partition("%")[0])
    except ValueError:
        return host
    return str(getattr(address, "ipv4_mapped", None) or address)


def _is_loopback(host: str) -> bool:
    try:
        return ip_address(_unmapped(host)).is_loopback
    except ValueError:
        return host == "localhost"


def _is_this_machine(address: str) -> bool:
    """Return whether the kernel would reach ``address`` from that same address.

    A local connection to a secondary address, such as a floating one, comes from the primary one.
    Connecting a UDP socket sends nothing.  Binding one proves nothing under ``ip_nonlocal_bind``.
    """
    host = _unmapped(address)
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.connect((host, 1))
            return bool(probe.getsockname()[0] == host)
    except OSError:
        return False
