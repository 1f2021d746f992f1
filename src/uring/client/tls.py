"""Trusted certificate authorities, and the errors of connections that cannot be opened."""

from __future__ import annotations

from pathlib import Path
from typing import Any

from attrs import define, field
from cryptography.x509 import load_pem_x509_certificates
from OpenSSL import SSL
from OpenSSL.crypto import X509
from service_identity import VerificationError
from twisted.internet.endpoints import HostnameEndpoint, wrapClientTLS
from twisted.internet.interfaces import IStreamClientEndpoint
from twisted.internet.ssl import (
    Certificate,
    PrivateCertificate,
    optionsForClientTLS,
    platformTrust,
    trustRootFromCertificates,
)
from twisted.web.iweb import IPolicyForHTTPS
from zope.interface import implementer

from uring.client.authorities import authorities
from uring.client.endpoints import SECURE, host_and_port
from uring.client.errors import TlsFailed, tls_failed


@implementer(IPolicyForHTTPS)
@define
class TlsTrust:
    """Trusts the authorities in a file, or those of the operating system.

    Raises ValueError if the file contains none, or if the ``certificate`` cannot be read.
    """

    file: str | None = None
    certificate: tuple[str, str] | None = None
    """The files of the client's own certificate and its key, for servers that require one."""
    _root: Any = field(init=False)
    _own: Any = field(default=None, init=False)

    def __attrs_post_init__(self) -> None:
        if self.certificate is not None:
            try:
                texts = [Path(file).read_bytes() for file in self.certificate]
                self._own = PrivateCertificate.loadPEM(b"\n".join(texts))
            except (OSError, SSL.Error) as error:
                raise ValueError(f"{' and '.join(self.certificate)}: {error}") from None
        if self.file is None:
            self._root = platformTrust()
            return
        authorities(self.file)  # which raises ValueError
        found = load_pem_x509_certificates(Path(self.file).read_bytes())
        self._root = trustRootFromCertificates(
            [Certificate(X509.from_cryptography(each)) for each in found]
        )

    def creatorForNetloc(self, hostname: bytes, port: int) -> Any:
        return self._options(hostname.decode("ascii"))

    def _options(self, host: str) -> Any:
        return optionsForClientTLS(host, trustRoot=self._root, clientCertificate=self._own)

    def endpoint(self, reactor: Any, address: str, timeout: float) -> IStreamClientEndpoint:
        host, port = host_and_port(address)
        plain = HostnameEndpoint(reactor, host, port, timeout=timeout)
        if not address.startswith(SECURE):
            return plain
        return wrapClientTLS(self._options(host), plain)


Trust = TlsTrust
"""The name in version 0.1."""


def tls_failure(endpoint: str, cause: BaseException) -> TlsFailed | None:
    """Return the error for a failed TLS handshake, after which nothing was sent; otherwise None."""
    reasons = getattr(cause, "reasons", ())
    for value in [cause, *(reason.value for reason in reasons)]:
        if isinstance(value, VerificationError):
            return tls_failed(endpoint, "name mismatch")
        if isinstance(value, SSL.Error) and value.args and isinstance(value.args[0], list):
            text = ", ".join(str(each[2]) for each in value.args[0])
            if "wrong version number" in text or "certificate verify failed" in text:
                return tls_failed(endpoint, text)
    return None
