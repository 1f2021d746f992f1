"""Helpers for parsing node addresses as users write them."""

import re
from collections.abc import Iterable
from ipaddress import ip_address

SECURE = "https://"
PLAIN = "http://"
_URL = re.compile(r"(?is)https?://(.*?)/?")


def split_list(text: str) -> list[str]:
    """Split a comma-separated list, stripping whitespace and dropping empty items."""
    return [part for each in text.split(",") if (part := each.strip())]


def canonical(host: str) -> str:
    """Normalize a host name or IP address, for comparison with a certificate's names."""
    try:
        return str(ip_address(host.strip("[]")))
    except ValueError:
        return host.lower().removesuffix(".")


def without_scheme(text: str) -> str:
    """Strip ``http://`` or ``https://`` and a trailing slash from a URL; leave other text as is.

    The scheme is irrelevant in a peer address, because each node's own options decide whether it
    uses TLS.
    """
    found = _URL.fullmatch(text.strip())
    return text if found is None else found[1]


def with_scheme(address: str, has_credentials: bool, has_tls_files: bool = False) -> str:
    """Add the scheme that "host:port" implies, so that it means the same to every client.

    With a token, password, CA or certificate, that is TLS.  A loopback address can be a tunnel to
    a TLS port, so it means TLS if the user has given it together with a CA or certificate
    (``has_tls_files``).  Otherwise, it stays as it is, and is unencrypted.
    """
    if address.startswith((SECURE, PLAIN)):
        return address
    if is_loopback_address(address):
        return SECURE + address if has_tls_files else address
    return (SECURE if has_credentials else PLAIN) + address


def unencrypted(endpoints: Iterable[str], has_tls_files: bool) -> frozenset[str]:
    """Return the endpoints whose http:// also allows an unencrypted token for the other members.

    Beside a CA or certificate, a loopback address needs http:// anyway, so that allows nothing.
    """
    found = (each.removeprefix(PLAIN) for each in endpoints if each.startswith(PLAIN))
    return frozenset(each for each in found if not (has_tls_files and is_loopback_address(each)))


def is_loopback_address(address: str) -> bool:
    host = address.rpartition(":")[0]
    try:
        found = ip_address(host.strip("[]"))
    except ValueError:
        return host.lower() == "localhost"  # DNS may decide about any other name
    return (getattr(found, "ipv4_mapped", None) or found).is_loopback
