"""Parses and validates node addresses, client names and image names from the command line."""

import re
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import Self

from attrs import frozen

from uring.raft_node.peers.address import ENDPOINT_KINDS, format_address

DEFAULT_PORT = 8080
_HOST_AND_PORT = re.compile(r"(?:\[([^\]]*)\]|([^:]*))(?::([0-9]{1,5}))?")
_LABEL = r"[a-z0-9_-]{1,63}"
_DNS_NAME = re.compile(rf"(?!-)(?:{_LABEL}\.)*(?![0-9]+$){_LABEL}")
_NAME_MAX = 253
_CLIENT_NAME_MAX = 64
_CLIENT_NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@:+-]*")
_IMAGE = re.compile(r"[A-Za-z0-9]([A-Za-z0-9_.:/@-]*[A-Za-z0-9_])?")
_PEER_NAME = re.compile(r"node-[0-9]+\.uring")


def _ip(host: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(host)
    except ValueError:
        return None


def host_name(text: str) -> str:
    """Normalize a host name or IP address for use in a certificate.

    Raises ValueError if ``text`` is invalid or reserved, or if other machines cannot connect to it.
    """
    address = _ip(text.removeprefix("[").removesuffix("]"))
    if address is not None:
        if address.is_unspecified or address.is_multicast or "%" in text:
            raise ValueError(
                f"other machines cannot connect to {text}; use the machine's own address"
            )
        return str(address)
    try:
        name = text.removesuffix(".").encode("idna").decode().lower()
    except UnicodeError:
        name = ""
    if not _DNS_NAME.fullmatch(name) or len(name) > _NAME_MAX:
        raise ValueError(f"{text!r} is neither a host name nor an IP address")
    if _PEER_NAME.fullmatch(name):
        raise ValueError(f"{name} is reserved: names of this form identify nodes")
    return name


def client_name(text: str) -> str:
    """Return ``text`` if it can name a client's certificate and folder, else raise ValueError."""
    if len(text) > _CLIENT_NAME_MAX or not _CLIENT_NAME.fullmatch(text):
        raise ValueError(
            f"{text!r} is not a valid client name; use up to {_CLIENT_NAME_MAX} letters, digits "
            "and _.@:+-, and begin with a letter or a digit"
        )
    if _PEER_NAME.fullmatch(text.lower()):
        raise ValueError(f"{text} is reserved: it is the name of a node's certificate")
    return text


def image_name(text: str) -> str:
    """Return ``text`` if it is a valid container image reference, else raise ValueError."""
    if not _IMAGE.fullmatch(text):
        raise ValueError(f"{text!r} is not an image name; use REGISTRY/NAME:TAG")
    return text


@frozen
class Address:
    """The host and port at which clients and other nodes reach a node."""

    host: str
    port: int

    @classmethod
    def parse(cls, text: str) -> Self:
        """Parse HOST or HOST:PORT.  Raises ValueError if the host or the port is invalid."""
        text = re.sub(r"(?i)^https://", "", text.strip()).removesuffix("/")
        if _ip(text) is not None:
            return cls(host_name(text), DEFAULT_PORT)
        found = _HOST_AND_PORT.fullmatch(text)
        if found is None or not 0 < int(found[3] or DEFAULT_PORT) < 65536:
            raise ValueError(f"{text!r} is not an address; use HOST, HOST:PORT or [IPV6]:PORT")
        host = host_name(found[1] or found[2] or "")
        if host in ENDPOINT_KINDS:
            raise ValueError(f"{host!r} would be read as a protocol; write the host's full name")
        return cls(host, int(found[3] or DEFAULT_PORT))

    def __str__(self) -> str:
        return format_address(self.host, self.port)

    @property
    def is_loopback(self) -> bool:
        address = _ip(self.host)
        return self.host == "localhost" if address is None else address.is_loopback

    @property
    def interface(self) -> str:
        """The IP address to listen on, or "" for all interfaces.

        A node that is addressed by host name listens on all interfaces, because a machine often
        resolves its own name to a loopback address, which other machines cannot reach.
        """
        if self.host == "localhost":
            return "127.0.0.1"
        return "" if _ip(self.host) is None else self.host

    @property
    def names(self) -> list[str]:
        """The names for the node's certificate, including localhost if the node listens there."""
        is_local = self.interface in ("", "127.0.0.1")
        return [self.host, "localhost", "127.0.0.1"] if is_local else [self.host]
