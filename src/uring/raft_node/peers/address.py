"""Parsing of server addresses, which are either ``host:port`` or Twisted endpoint strings."""

import re
from ipaddress import ip_address
from typing import TYPE_CHECKING, Any

from attrs import frozen
from twisted.internet.abstract import isIPAddress, isIPv6Address
from twisted.internet.interfaces import IStreamClientEndpoint, IStreamServerEndpoint

from uring.utils.inputs.addresses import canonical

if TYPE_CHECKING:
    from uring.raft_node.peers.tls import Files

_HOST_PORT = re.compile(r"(\[[0-9A-Fa-f:.%\w]+\]|[^\s:/\[\]@]+):([0-9]{1,5})")
_IPV6_INTERFACE = re.compile(r"(?<=:interface=)\[?([0-9A-Fa-f:.]+?(?:%[\w.-]+)?)\]?(?=:\w+=|$)")
_SSL = ("port", "interface", "privateKey", "certKey", "extraCertChain")
_SSL_EXAMPLE = "write ssl:8443:privateKey=FILE:certKey=FILE"
_TCP_KINDS = frozenset({"tcp", "tcp4", "tcp6", "ssl"})
ENDPOINT_KINDS = _TCP_KINDS | {"unix", "tls", "host", "systemd", "fd"}
"""The prefixes of Twisted endpoint strings.  They are never interpreted as host names."""
BACKLOG = 1024
"""The listen backlog.  Twisted's default of 50 is too small when a thousand clients reconnect at
the same time: some would wait seconds for the kernel to retry their connection."""
WILDCARDS = frozenset({"0.0.0.0", "::"})
_LOOPBACK = {"0.0.0.0": "127.0.0.1", "::": "::1", "": "127.0.0.1"}
"""Maps each wildcard address to the corresponding loopback address."""


def parse(text: str) -> tuple[str, int]:
    """Split "host:port" into the host, without brackets, and the port.

    Raises ValueError if ``text`` does not have that form.
    """
    match = _HOST_PORT.fullmatch(text)
    if match is None or int(match[2]) > 65535:
        raise ValueError(f"{text!r} is not an address; use host:port, for example 127.0.0.1:8080")
    return match[1].strip("[]"), int(match[2])


def format_address(host: str, port: int) -> str:
    """Return "host:port", with brackets around an IPv6 address."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _is_host_port(text: str) -> bool:
    return text.partition(":")[0] not in ENDPOINT_KINDS and _HOST_PORT.fullmatch(text) is not None


def client_endpoint(reactor: Any, text: str) -> IStreamClientEndpoint:
    """Return a client endpoint for the address ``text``.  Raises ValueError if it is invalid."""
    # Import lazily, because these modules are slow to load (they import TLS support).  At the top
    # of this module, they would slow down the start of every ``uring`` command.
    from twisted.internet.endpoints import TCP4ClientEndpoint, TCP6ClientEndpoint, clientFromString

    from uring.utils.runtime.twisted_hostnames import HostEndpoint

    if not _is_host_port(text):
        return clientFromString(reactor, text)
    host, port = parse(text)
    if isIPAddress(host):
        return TCP4ClientEndpoint(reactor, host, port, timeout=5)
    if isIPv6Address(host):
        return TCP6ClientEndpoint(reactor, host, port, timeout=5)
    return HostEndpoint(reactor, host, port, timeout=5)


@frozen
class Listener:
    """An endpoint to listen on, and its certificate files if clients must use TLS."""

    endpoint: IStreamServerEndpoint
    files: Files | None = None


def listener(reactor: Any, text: str) -> Listener:
    """Return the :class:`Listener` for the address ``text``.  Raises ValueError if it is invalid.

    ``ssl:`` endpoints are parsed here, because Twisted's own ``ssl:`` endpoint is unsuitable.  It
    starts TLS before the node can tell peers from clients on the shared port, and it cannot reload
    certificates.
    """
    if text.startswith("ssl:"):
        from uring.raft_node.peers.tls import Files

        named = _ssl_arguments(text)
        files = Files(named["certKey"], named["privateKey"], chain=named.get("extraCertChain"))
        return Listener(_tcp(reactor, named.get("interface", ""), int(named["port"])), files)
    if not _is_host_port(text):
        from twisted.internet.endpoints import serverFromString

        return Listener(serverFromString(reactor, _escape_interface(text)))
    return Listener(_tcp(reactor, *parse(text)))


def _tcp(reactor: Any, host: str, port: int) -> IStreamServerEndpoint:
    from twisted.internet.endpoints import TCP4ServerEndpoint, TCP6ServerEndpoint

    server = TCP6ServerEndpoint if isIPv6Address(host) else TCP4ServerEndpoint
    return server(reactor, port, backlog=BACKLOG, interface=host)


def _escape_interface(text: str) -> str:
    """Escape the colons in an IPv6 ``interface=``, which Twisted would take for separators."""
    return _IPV6_INTERFACE.sub(
        lambda found: found[1].replace(":", "\\:") if isIPv6Address(found[1]) else found[0], text
    )


def _split(text: str) -> list[str]:
    """Return the arguments of an endpoint string."""
    parts = _escape_interface(text).replace("\\:", "\0").split(":")[1:]
    return [part.replace("\0", ":") for part in parts]


def _arguments(text: str) -> dict[str, str]:
    """Return an endpoint string's arguments by name.  The first unnamed argument is the port."""
    parts = _split(text)
    named = dict(part.split("=", 1) for part in parts if "=" in part)
    positional = [part for part in parts if part and "=" not in part]
    if positional:
        named.setdefault("port", positional[0])
    return named


def _ssl_arguments(text: str) -> dict[str, str]:
    named = _arguments(text)
    unknown = sorted(named.keys() - set(_SSL))
    if unknown:
        raise ValueError(f"{text!r}: unknown {', '.join(unknown)}; known are {', '.join(_SSL)}")
    if not (named.get("port", "").isdecimal() and int(named["port"]) < 65536):
        raise ValueError(f"{text!r} has no port; {_SSL_EXAMPLE}")
    stray = [part for part in _split(text) if "=" not in part and part != named["port"]]
    if any(stray) or (stray and named.get("interface") == ""):
        raise ValueError(f"{text!r} has an argument without a name; write interface=ADDRESS")
    if "privateKey" not in named or "certKey" not in named:
        raise ValueError(f"{text!r} names no certificate; {_SSL_EXAMPLE}")
    return named


def _host_and_port(text: str) -> tuple[str, int] | None:
    """Return the interface and the port of a TCP endpoint, or None for other endpoints."""
    if _is_host_port(text):
        return parse(text)
    named = _arguments(text)
    if text.partition(":")[0] not in _TCP_KINDS or not named.get("port", "").isdecimal():
        return None
    return named.get("interface", ""), int(named["port"])


def is_local(text: str) -> bool:
    """Return whether only this machine can connect to the endpoint.  If unsure, return False."""
    if text.startswith("unix:"):
        return True
    host = (_host_and_port(text) or ("", 0))[0]
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return canonical(host) == "localhost"


def is_remote(text: str) -> bool:
    """Return whether the address is on a network.  If unsure, as for a host name, return False."""
    host = (_host_and_port(text) or ("", 0))[0]
    return (
        (isIPAddress(host) or isIPv6Address(host)) and host not in WILDCARDS and not is_local(text)
    )


def advertised(text: str) -> str:
    """Return the "host:port" at which other machines can reach the endpoint.

    Raises ValueError if the endpoint has a wildcard address or port 0, or is a Unix socket.
    """
    host, port = _host_and_port(text) or ("", 0)
    if host in _LOOPBACK or not port:
        raise ValueError(
            f"other nodes cannot connect to {text!r}; specify how they reach this node: "
            "--advertise HOST:PORT"
        )
    return format_address(host, port)


def listening(text: str) -> tuple[str, int] | None:
    """Return the host and port at which this machine can reach the endpoint.

    Return None if the endpoint is not TCP.
    """
    found = _host_and_port(text)
    return found and (_LOOPBACK.get(found[0], found[0]), found[1])


def client_url(text: str, address: str, is_tls: bool) -> str:
    """Return the URL that clients use for the endpoint ``text``.

    A wildcard host is replaced by the host in ``address``, the node's advertised address.  Raises
    ValueError if the endpoint has no fixed port.
    """
    host, port = _host_and_port(text) or ("", 0)
    if not port:
        raise ValueError(f"{text!r} has no port to advertise to clients; write HOST:PORT")
    host = parse(address)[0] if host in _LOOPBACK else host
    return f"{'https' if is_tls else 'http'}://{format_address(host, port)}"
