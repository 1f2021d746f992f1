"""Checks that predict whether clients and peers will accept a node's certificates."""

from collections.abc import Iterator
from contextlib import suppress
from ipaddress import ip_address

from attrs import frozen
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from uring.raft_node.peers.address import advertised, parse
from uring.raft_node.peers.certificate_names import alternative_names, host_names, node_name
from uring.raft_node.peers.tls import Files
from uring.server.options import Settings
from uring.server.security import Security
from uring.utils.inputs.addresses import canonical

_SERVER = {"serverAuth": ExtendedKeyUsageOID.SERVER_AUTH}
_PEER = {**_SERVER, "clientAuth": ExtendedKeyUsageOID.CLIENT_AUTH}


@frozen
class Objection:
    text: str
    is_certain: bool
    """True if the certificate is sure to be rejected.  False if it might still work, because
    clients may connect through a host name that the node doesn't know about."""


def objections(settings: Settings, security: Security) -> list[Objection]:
    """Return the reasons why clients or peers would reject the node's certificates.

    Raises ValueError if a certificate can't be read.
    """
    found: list[Objection] = []
    if security.peer_tls is not None:
        found += _usages(security.peer_tls.files, _PEER, "other nodes")
    for endpoint, tls in security.https.items():
        found += _usages(tls.files, _SERVER, "clients")
        found += _names(tls.files, _hosts(settings, endpoint), settings.node_id)
    return list(dict.fromkeys(found))


def _hosts(settings: Settings, endpoint: str) -> list[str]:
    """Return the advertised host name for ``endpoint``, followed by the --allow-host names."""
    host = parse(advertised(settings.advertise or settings.endpoint))[0]
    if endpoint != settings.endpoint:
        # advertised() raises ValueError for a wildcard address such as 0.0.0.0.  In that case, keep
        # the main endpoint's host.
        with suppress(ValueError):
            host = parse(advertised(endpoint))[0]
    return list(dict.fromkeys([canonical(host), *settings.allow_hosts]))


def _names(files: Files, hosts: list[str], node_id: int) -> Iterator[Objection]:
    certificate = files.certificates()[0]
    missing = [host for host in hosts if not is_for(certificate, host)]
    if missing:
        names = host_names(certificate)
        wanted = ",".join(f"{'IP' if _is_ip(host) else 'DNS'}:{host}" for host in missing)
        yield Objection(
            f"{files.certificate}: clients that connect to {' or '.join(missing)} will refuse it, "
            f"because it is for {', '.join(names) or 'no name'}; add {wanted} to its "
            "subjectAltName",
            is_certain=missing == hosts and set(names) <= {node_name(node_id)},
        )


def _is_ip(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True


def is_for(certificate: x509.Certificate, host: str) -> bool:
    """Return whether ``certificate`` is valid for ``host``, using the same rules as clients.

    An IP address only matches an IP entry in subjectAltName, never a DNS entry.
    """
    if _is_ip(host):
        return host in alternative_names(certificate, x509.IPAddress)
    label, _, domain = host.partition(".")
    names = {each.lower() for each in alternative_names(certificate, x509.DNSName)}
    return host in names or ("." in domain and "_" not in label and f"*.{domain}" in names)


def _usages(
    files: Files, needed: dict[str, x509.ObjectIdentifier], who: str
) -> Iterator[Objection]:
    extensions = files.certificates()[0].extensions
    try:
        usages = extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
    except x509.ExtensionNotFound:
        return  # A certificate without the extendedKeyUsage extension is valid for any usage.
    if missing := [name for name, usage in needed.items() if usage not in usages]:
        yield Objection(
            f"{files.certificate}: {who} will refuse it; add {' and '.join(missing)} to its "
            "extendedKeyUsage",
            is_certain=True,
        )
