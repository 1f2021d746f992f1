"""The client through which all scripts make their REST calls, with treq."""

from collections.abc import Callable
from typing import Any

from attrs import frozen
from cryptography.x509 import load_pem_x509_certificates
from OpenSSL.crypto import X509, X509StoreFlags
from OpenSSL.SSL import Connection
from treq.client import HTTPClient
from twisted.internet import ssl
from twisted.internet.abstract import isIPAddress
from twisted.internet.defer import Deferred, succeed
from twisted.internet.endpoints import TCP4ClientEndpoint, wrapClientTLS
from twisted.internet.interfaces import (
    IConsumer,
    IOpenSSLClientConnectionCreator,
    IStreamClientEndpoint,
)
from twisted.web.client import URI, Agent, HTTPConnectionPool
from twisted.web.iweb import IAgentEndpointFactory, IBodyProducer
from zope.interface import implementer

from uring.client import Client
from uring.client.configuration import Configuration
from uring.utils.inputs.files import read_pem
from uring.utils.runtime.http import IDLE_MAX
from uring.utils.runtime.network import CONNECT_SECONDS
from uring.utils.runtime.twisted_hostnames import HostEndpoint


class RestClient(Client):
    """A uring client that sends its requests with treq, and owns treq's connections."""

    def __init__(self, *endpoints: str, reactor: Any, **options: Any) -> None:
        self._pool = HTTPConnectionPool(reactor)
        self._pool.maxPersistentPerHost = IDLE_MAX
        # Twisted would also resend a DELETE that may have been applied.
        self._pool.retryAutomatically = False
        factory = _EndpointFactory(reactor, lambda: self._context.configuration)
        agent = Agent.usingEndpointFactory(reactor, factory, self._pool)
        http = HTTPClient(agent, data_to_body_producer=_Body)
        super().__init__(*endpoints, reactor=reactor, http=http, **options)

    async def close(self) -> None:
        """Close the idle connections now, and the others when their requests have finished."""
        await super().close()
        self._pool.cachedConnectionTimeout = 0
        await self._pool.closeCachedConnections()


@implementer(IBodyProducer)
class _Body:
    """A request's body.  treq's own producer works only while the global reactor runs."""

    def __init__(self, data: bytes) -> None:
        self._data = data
        self.length = len(data)

    def startProducing(self, consumer: IConsumer) -> Deferred[None]:
        consumer.write(self._data)
        return succeed(None)

    def stopProducing(self) -> None:
        """Do nothing: the whole body has already been written."""

    pauseProducing = stopProducing
    resumeProducing = stopProducing


@implementer(IAgentEndpointFactory)
@frozen
class _EndpointFactory:
    """Connects treq with the client's TLS settings, such as URING_CA and URING_CERT."""

    reactor: Any
    configuration: Callable[[], Configuration]

    def endpointForURI(self, uri: URI) -> IStreamClientEndpoint:
        host = uri.host.decode("ascii")
        # HostEndpoint needs a free thread for the lookup, even for an IP address.
        kind = TCP4ClientEndpoint if isIPAddress(host) else HostEndpoint
        endpoint = kind(self.reactor, host, uri.port, CONNECT_SECONDS)
        if uri.scheme == b"https":
            options = _tls_options(host, self.configuration())
            return wrapClientTLS(_PartialChain(options), endpoint)
        return endpoint


@implementer(IOpenSSLClientConnectionCreator)
@frozen
class _PartialChain:
    """Trusts an intermediate CA without its root, as uring's other clients do."""

    options: IOpenSSLClientConnectionCreator

    def clientConnectionForTLS(self, tlsProtocol: Any) -> Connection:
        connection = self.options.clientConnectionForTLS(tlsProtocol)
        connection.get_context().get_cert_store().set_flags(X509StoreFlags.PARTIAL_CHAIN)
        return connection


def _tls_options(host: str, given: Configuration) -> IOpenSSLClientConnectionCreator:
    trusted = None
    if given.ca is not None:
        trusted = ssl.trustRootFromCertificates(map(ssl.Certificate, _certificates(given.ca)))
    if given.certificate is None:
        return ssl.optionsForClientTLS(host, trusted)
    certificate, key = given.certificate
    own = ssl.PrivateCertificate.loadPEM(read_pem(certificate) + b"\n" + read_pem(key))
    chain = {"extraCertChain": _certificates(certificate)[1:]}
    return ssl.optionsForClientTLS(host, trusted, own, extraCertificateOptions=chain)


def _certificates(file: str) -> list[X509]:
    return [X509.from_cryptography(each) for each in load_pem_x509_certificates(read_pem(file))]
