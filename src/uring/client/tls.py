"""TLS for the client for Twisted, and the errors of connections that cannot be opened."""

from __future__ import annotations

import weakref
from typing import Any

from attrs import define, field
from cryptography.x509 import load_pem_x509_certificates
from OpenSSL import SSL
from OpenSSL.crypto import FILETYPE_PEM, X509, Error, load_privatekey
from service_identity import VerificationError
from service_identity.cryptography import extract_patterns
from service_identity.hazmat import DNSPattern, IPAddressPattern
from twisted.internet.endpoints import HostnameEndpoint, wrapClientTLS
from twisted.internet.interfaces import IOpenSSLClientConnectionCreator, IStreamClientEndpoint
from twisted.internet.ssl import (
    Certificate,
    optionsForClientTLS,
    platformTrust,
    trustRootFromCertificates,
)
from twisted.python.failure import Failure
from twisted.web.iweb import IPolicyForHTTPS
from zope.interface import implementer

from uring.client.authorities import authorities
from uring.client.endpoints import SECURE, host_and_port
from uring.client.errors import TlsFailed, refuses_certificate, tls_failed
from uring.inputs.files import InputError, read_pem
from uring.inputs.renewal import Renewable


@implementer(IPolicyForHTTPS)
@define
class TlsTrust:
    """Trusts the authorities in a file, or those of the operating system.

    New connections use renewed files.  Raises ValueError if the file contains no authority, or if
    the ``certificate`` cannot be read.
    """

    file: str | None = None
    certificate: tuple[str, str] | None = None
    """The files of the client's own certificate, with its chain, and of its key."""
    _loaded: Renewable[tuple[Any, dict[str, Any]]] = field(init=False, eq=False)

    def __attrs_post_init__(self) -> None:
        self._loaded = Renewable(self._load, self.file, *self.certificate or ())

    def _load(self) -> tuple[Any, dict[str, Any]]:
        """Return the trust root, and the options for the client's own certificate."""
        if self.file is not None or self.certificate is not None:
            authorities(self.file, self.certificate)  # for the same errors in all clients
        root = platformTrust()
        if self.file is not None:
            root = trustRootFromCertificates(list(map(Certificate, _certificates(self.file))))
        if self.certificate is None:
            return root, {}
        own, *chain = _certificates(self.certificate[0])
        try:
            key = load_privatekey(FILETYPE_PEM, read_pem(self.certificate[1]), b"")
        except Error:  # it is being replaced
            raise InputError(self.certificate[1], "has no valid private key") from None
        return root, {"certificate": own, "privateKey": key, "extraCertChain": chain}

    def creatorForNetloc(self, hostname: bytes, port: int) -> Any:
        return self._options(hostname.decode("ascii"))

    def _options(self, host: str) -> Any:
        root, own = self._loaded.current()
        return _NotingNames(optionsForClientTLS(host, root, extraCertificateOptions=dict(own)))

    def endpoint(self, reactor: Any, address: str, timeout: float) -> IStreamClientEndpoint:
        host, port = host_and_port(address)
        plain = HostnameEndpoint(reactor, host, port, timeout=timeout)
        if not address.startswith(SECURE):
            return plain
        return wrapClientTLS(self._options(host), plain)


Trust = TlsTrust
"""The name in version 0.1."""


def _certificates(file: str) -> list[X509]:
    return list(map(X509.from_cryptography, load_pem_x509_certificates(read_pem(file))))


@implementer(IOpenSSLClientConnectionCreator)
@define
class _NotingNames:
    """Adds ``shown_names`` to the error about a certificate that is for other names."""

    _options: Any

    def clientConnectionForTLS(self, protocol: Any) -> SSL.Connection:
        weak = weakref.proxy(protocol)  # a cycle would wait for the garbage collector
        fail = type(protocol).failVerification

        def fail_with_names(reason: Failure) -> None:
            is_name = reason.check(VerificationError)
            chain = is_name and weak.getHandle().get_peer_cert_chain(as_cryptography=True)
            reason.value.shown_names = [  # type: ignore[union-attr]
                each.pattern.decode() if isinstance(each, DNSPattern) else str(each.pattern)
                for each in (extract_patterns(chain[0]) if chain else ())
                if isinstance(each, DNSPattern | IPAddressPattern)
            ]
            fail(weak, reason)

        protocol.failVerification = fail_with_names
        return self._options.clientConnectionForTLS(protocol)


def tls_failure(endpoint: str, cause: BaseException) -> TlsFailed | None:
    """Return the error for a failed TLS handshake, after which nothing was sent; otherwise None."""
    reasons = getattr(cause, "reasons", ())
    for value in [cause, *(reason.value for reason in reasons)]:
        if isinstance(value, VerificationError):
            return tls_failed(endpoint, "name mismatch", getattr(value, "shown_names", ()))
        if isinstance(value, SSL.Error) and value.args and isinstance(value.args[0], list):
            text = ", ".join(str(each[2]) for each in value.args[0])
            is_refused = refuses_certificate(text)
            if is_refused or "wrong version number" in text or "certificate verify failed" in text:
                return tls_failed(endpoint, text)
    return None
