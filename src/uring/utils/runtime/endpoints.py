"""Parses and normalises endpoints: the node addresses that users give to clients."""

import re

from uring.utils.inputs.addresses import PLAIN, with_scheme
from uring.utils.inputs.addresses import SECURE as SECURE

ETCD = ("etcd://", "etcds://", "etcd+http://")
"""The URL schemes that identify an etcd cluster."""
DEFAULT_ENDPOINT = "127.0.0.1:8080"
"""The address that a node listens on by default."""
_ENDPOINT = re.compile(r"(?ai:(https?://))?(\[[0-9A-Fa-f:.%\w]+\]|[A-Za-z0-9._-]+):([0-9]{1,5})/?")
_SECRETS = re.compile(r"[^/']+(?=@)|(?<=\?)[^']+|(?<=\.)[\w-]{40,}")
"""Matches where an invalid endpoint may have a secret: a login, a query, or a misplaced token."""


def endpoint(text: str, has_credentials: bool = False, has_tls_files: bool = False) -> str:
    """Return "host:port", or "https://host:port" for TLS, which is the form that connections take.

    Raises ValueError if ``text`` is invalid.
    """
    return with_scheme(normalised(text), has_credentials, has_tls_files).removeprefix(PLAIN)


def normalised(text: str) -> str:
    """Normalise an endpoint, but keep its scheme or lack of one.  Raises ValueError if invalid."""
    found = _ENDPOINT.fullmatch(_in_ascii(text)) if isinstance(text, str) else None
    if found is None or int(found[3]) > 65535:
        raise ValueError(
            f"{_SECRETS.sub('***', repr(text))} is not an endpoint; use host:port or "
            "https://host:port, such as 10.0.0.1:8080"
        )
    return f"{(found[1] or '').lower()}{found[2]}:{int(found[3])}"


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
    """Split a result of :func:`endpoint` into host and port, without an IPv6 host's brackets."""
    host, _, port = address.removeprefix(SECURE).rpartition(":")
    return host.strip("[]"), int(port)
