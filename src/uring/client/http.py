"""Requests by treq."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

import treq
from twisted.internet import defer
from twisted.internet import error as network
from twisted.internet.defer import CancelledError, Deferred
from twisted.internet.task import deferLater
from twisted.web.client import Agent, HTTPConnectionPool
from twisted.web.iweb import IBodyProducer
from zope.interface import implementer

from uring.client.endpoints import SECURE
from uring.client.errors import unreachable
from uring.client.reactor import AddressRotation, cancellable, monotonic_clock
from uring.client.tls import TlsTrust, tls_failure
from uring.client.transport import CONNECT_SECONDS, Answer, Limits, Request, Transport
from uring.errors import Unavailable


@implementer(IBodyProducer)
class _Body:
    """The producer that treq makes of bytes would need the global reactor to run."""

    def __init__(self, data: bytes) -> None:
        self._data, self.length = data, len(data)

    def startProducing(self, consumer: Any) -> Deferred[None]:
        consumer.write(self._data)
        return defer.succeed(None)

    def pauseProducing(self) -> None:
        """Do nothing, because all is written at once."""

    resumeProducing = stopProducing = pauseProducing


class TreqClient:
    """Sends requests over persistent connections; see :class:`uring.client.network.Http`."""

    def __init__(
        self, reactor: Any, addresses: AddressRotation, trust: TlsTrust, http: Any = None
    ) -> None:
        self._reactor = reactor
        self.pool = HTTPConnectionPool(reactor, persistent=True)
        # The pool must not repeat a write whose connection was closed in the meantime.
        self.pool.retryAutomatically = False
        agent = Agent(addresses, trust, connectTimeout=CONNECT_SECONDS, pool=self.pool)
        self.http: Any = http or treq.client.HTTPClient(agent)
        self._producer: Callable[[bytes], Any] = _Body if http is None else bytes  # for StubTreq

    def close_idle(self) -> Deferred[Any]:
        return self.pool.closeCachedConnections()

    async def close(self) -> None:
        await self.close_idle()

    async def send(
        self, request: Request, headers: Mapping[str, str], endpoint: str, limit: float
    ) -> Answer:
        sending = Deferred.fromCoroutine(self._exchange(request, headers, endpoint, treq.content))
        try:
            return await sending.addTimeout(limit, self._reactor)
        except defer.TimeoutError as error:
            raise request.unanswered(f"no answer from {endpoint} in {limit:.3g} s") from error

    async def fetch(
        self,
        path: str,
        headers: Mapping[str, str],
        endpoint: str,
        limit: float,
        write: Callable[[bytes], object],
    ) -> None:
        failure: Exception | None = None

        def fail(error: Exception) -> None:
            nonlocal failure
            failure = error
            running.cancel()

        def received(chunk: bytes) -> None:
            if not timer.active():  # the call has ended in the meantime
                raise CancelledError  # treq closes the connection
            timer.reset(limit)
            try:
                write(chunk)
            except Exception as error:
                fail(error)

        def read(response: Any) -> Any:
            is_good = response.code == 200
            return treq.collect(response, received) if is_good else treq.content(response)

        late = Unavailable(f"no answer from {endpoint} in {limit:.3g} s")
        timer = self._reactor.callLater(limit, fail, late)
        running = Deferred.fromCoroutine(
            self._exchange(Request("GET", path), headers, endpoint, read)
        )
        try:
            (await running).expect(200)
        except CancelledError:
            raise failure or CancelledError from None
        finally:
            if timer.active():
                timer.cancel()

    async def _exchange(
        self,
        request: Request,
        headers: Mapping[str, str],
        endpoint: str,
        read: Callable[[Any], Any],
    ) -> Answer:
        """Send a request, and ``read`` the body of the response."""
        scheme = "" if endpoint.startswith(SECURE) else "http://"
        url = f"{scheme}{endpoint}{request.path}".encode("ascii")
        headers = {**headers, **request.headers}
        body = request.body and self._producer(request.body)
        options = {"headers": headers, "data": body, "unbuffered": True}
        try:
            response = await cancellable(self.http.request(request.method, url, **options))
            etag = response.headers.getRawHeaders("ETag", [""])[0]
            return Answer.of(response.code, await cancellable(read(response)) or b"", etag)
        except CancelledError:
            raise
        except (network.ConnectError, network.DNSLookupError) as error:
            raise tls_failure(endpoint, error) or unreachable(endpoint, error) from error
        except Exception as error:
            why = f"the connection to {endpoint} was lost ({type(error).__name__}: {error})"
            raise tls_failure(endpoint, error) or request.unanswered(why) from error


class TwistedTransport(Transport):
    """Sends all requests by HTTP, in Twisted's reactor."""

    def __init__(
        self,
        endpoints: Sequence[str],
        reactor: Any,
        limits: Limits,
        http: Any = None,
        trust: TlsTrust | None = None,
        token: str | None = None,
    ) -> None:
        super().__init__(endpoints, limits, token)
        self.addresses = AddressRotation(reactor)
        self._reactor = reactor
        self._seconds = monotonic_clock(reactor)
        self._treq = TreqClient(reactor, self.addresses, trust or TlsTrust(), http)
        self._pool, self._http = self._treq.pool, self._treq.http

    def move_on(self) -> None:
        super().move_on()
        if not self._current:
            # All names were tried: another node may answer at another address of a name.
            self.addresses.first += 1
            self._treq.close_idle()

    async def close(self) -> None:
        await self._treq.close()

    async def _pause(self, seconds: float) -> None:
        await deferLater(self._reactor, seconds)

    async def _send(self, request: Request, endpoint: str, limit: float) -> Answer:
        return await self._treq.send(request, self._authorization, endpoint, limit)
