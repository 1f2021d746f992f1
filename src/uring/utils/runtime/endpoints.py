"""Parses and normalises endpoints: the node addresses that users give to clients."""

from __future__ import annotations

import re

SECURE = "https://"
ETCD = ("etcd://", "etcds://")
"""The URL schemes that identify an etcd cluster."""
DEFAULT_ENDPOINT = "127.0.0.1:8080"
"""The address that a node listens on by default."""
_ENDPOINT = re.compile(
    r"(?ai:http://|(https://))?(\[[0-9A-Fa-f:.%\w]+\]|[A-Za-z0-9._-]+):([0-9]{1,5})/?"
)


def endpoint(text: str) -> str:
    """Normalise to "host:port", or "https://host:port" for TLS.  Raises ValueError if invalid."""
    found = _ENDPOINT.fullmatch(_in_ascii(text)) if isinstance(text, str) else None
    if found is None or int(found[3]) > 65535:
        raise ValueError(
            f"{text!r} is not an endpoint; use host:port or https://host:port, such as "
            "10.0.0.1:8080"
        )
    return f"{SECURE if found[1] else ''}{found[2]}:{int(found[3])}"


def _in_ascii(text: str) -> str:
    """Convert an internationalised host name in an endpoint to Punycode, as DNS requires."""
    scheme, slashes, address = text.rpartition("//")
    host, colon, port = address.rpartition(":")
    try:
        return (
            text
            if text.isascii()
            else scheme + slashes + host.encode("idna").decode() + colon + port
        )
    except UnicodeError:
        return text


def host_and_port(address: str) -> tuple[str, int]:
    """Split a normalised endpoint into host and port, removing an IPv6 address's brackets."""
    host, _, port = address.removeprefix(SECURE).rpartition(":")
    return host.strip("[]"), int(port)
