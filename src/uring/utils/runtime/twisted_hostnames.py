"""A Twisted client endpoint that accepts any host name that the resolver can look up."""

from typing import Any

from attrs import define, frozen
from twisted.internet.defer import Deferred, fail
from twisted.internet.endpoints import HostnameEndpoint
from twisted.internet.error import DNSLookupError
from twisted.internet.interfaces import (
    IHostnameResolver,
    IReactorPluggableNameResolver,
    IStreamClientEndpoint,
)
from twisted.python.failure import Failure
from zope.interface import implementer

LOOKUP_SECONDS = 30.0
"""The timeout for DNS lookups.

It is needed because Twisted's resolver never returns a result after an unexpected error, such as
"too many open files".
"""


@implementer(IStreamClientEndpoint)
@frozen
class HostEndpoint:
    """Like HostnameEndpoint, but also accepts names that IDNA forbids, such as ``shop_db_1``."""

    reactor: Any
    host: str
    port: int
    timeout: float

    def connect(self, protocolFactory: Any) -> Deferred[Any]:
        if not self.host.isascii():
            endpoint = HostnameEndpoint(self.reactor, self.host, self.port, self.timeout)
        elif all(0 < len(label) < 64 for label in self.host.removesuffix(".").split(".")):
            reactor = _ReactorForOneName(self.reactor, self.host)
            endpoint = HostnameEndpoint(reactor, "name.invalid", self.port, self.timeout)
        else:
            return fail(DNSLookupError(f"{self.host} has an empty label, or one that is too long"))
        connecting = endpoint.connect(protocolFactory)
        connecting.addTimeout(LOOKUP_SECONDS + self.timeout, self.reactor)
        return connecting.addErrback(self._name_the_host)

    def _name_the_host(self, failure: Failure) -> None:
        failure.trap(DNSLookupError)
        raise DNSLookupError(f"no address was found for {self.host}")


@implementer(IReactorPluggableNameResolver, IHostnameResolver)
@define(slots=False)
class _ReactorForOneName:
    """A reactor proxy that always resolves ``_host``, whichever name it is asked for."""

    _reactor: Any
    _host: str

    def __getattr__(self, name: str) -> Any:
        return getattr(self._reactor, name)

    nameResolver = property(lambda self: self)

    def resolveHostName(
        self, resolutionReceiver: Any, hostName: str, *args: Any, **options: Any
    ) -> Any:
        resolver = self._reactor.nameResolver
        return resolver.resolveHostName(resolutionReceiver, self._host, *args, **options)
