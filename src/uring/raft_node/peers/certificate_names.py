"""Reading the names of nodes, hosts and clients from X.509 certificates."""

from typing import Any

from cryptography import x509
from cryptography.x509.oid import NameOID


def node_name(node_id: int) -> str:
    """Return the DNS name that the certificate of the node ``node_id`` must contain."""
    return f"node-{node_id}.uring"


def host_names(certificate: x509.Certificate) -> list[str]:
    """Return the DNS names, in lower case, and the IP addresses that a certificate is valid for."""
    return [name.lower() for name in alternative_names(certificate, x509.DNSName, x509.IPAddress)]


def client_name(certificate: x509.Certificate) -> str | None:
    """Return the name that identifies a client's certificate when an admin assigns it a role.

    This is the certificate's common name, as in etcd.  Without a common name, the first DNS name,
    URI or email address among the subject alternative names is used.
    """
    try:
        common = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    except ValueError:
        return None
    if common:
        return str(common[-1].value)
    kinds = (x509.DNSName, x509.UniformResourceIdentifier, x509.RFC822Name)
    return next(iter(alternative_names(certificate, *kinds)), None)


def alternative_names(certificate: x509.Certificate, *kinds: Any) -> list[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except (
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
        ValueError,
    ):
        return []
    return [str(name.value) for name in names if isinstance(name, kinds)]
