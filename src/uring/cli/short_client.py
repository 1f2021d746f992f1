"""Requests by the standard library, for short programs: importing Twisted would take longer."""

from __future__ import annotations

import http.client
import ssl
import time
from collections.abc import Coroutine, Sequence
from typing import Any, TypeVar

from uring.client.cluster_calls import ClusterCalls
from uring.client.key_calls import KeyCalls
from uring.client.transport.failover import Limits, Transport
from uring.client.transport.requests import Answer, Call, Request
from uring.runtime.certificates import authorities, names_at
from uring.runtime.endpoints import SECURE, host_and_port
from uring.runtime.errors import refused_certificate, tls_failed, unreachable
from uring.runtime.network import CONNECT_SECONDS
from uring.runtime.threaded import ThreadedRuntime

T = TypeVar("T")


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that only calls a client with a BlockingTransport."""
    try:
        coroutine.send(None)
    except StopIteration as done:
        return done.value  # type: ignore[no-any-return]
    raise RuntimeError("the coroutine waits for something else than a blocking client")


class RestClient(KeyCalls, ClusterCalls):
    async def close(self) -> None:
        await self._transport.close()


class BlockingTransport(Transport):
    """Sends one request at a time, and blocks until it is answered."""

    def __init__(
        self,
        endpoints: Sequence[str],
        limits: Limits,
        ca: str | None = None,
        token: str | None = None,
        certificate: tuple[str, str] | None = None,
    ) -> None:
        super().__init__(ThreadedRuntime(), endpoints, limits, token)
        self._ca, self._certificate = ca, certificate
        self._connection: http.client.HTTPConnection | None = None
        self._connected_to = ""

    async def _deliver(self, request: Call, endpoint: str, limit: float) -> Answer:
        over_http = request.for_http()
        assert over_http is not None
        return await self._send(over_http, endpoint, limit)

    async def fetch(self, *arguments: Any, **options: Any) -> Any:
        raise NotImplementedError

    connection = open_websocket = fetch

    async def close(self) -> None:
        self._disconnect()

    def _disconnect(self) -> None:
        if self._connection is not None:
            self._connection.close()

    async def _pause(self, seconds: float) -> None:
        if self.on_wait is not None:
            self.on_wait()
            self.on_wait = None
        time.sleep(seconds)

    async def _send(self, request: Request, endpoint: str, limit: float) -> Answer:
        connection = self._connect(endpoint, limit)
        headers = {**self._authorization, **request.headers}
        try:
            connection.request(request.method, request.path, request.body, headers)
            response = connection.getresponse()
            return Answer.of(response.status, response.read(), response.getheader("ETag", ""))
        except TimeoutError as error:
            self._disconnect()
            raise request.unanswered(f"no answer from {endpoint} in {limit:.3g} s") from error
        except (OSError, http.client.HTTPException) as error:
            refused = refused_certificate(endpoint, _alert(connection) or error)
            self._disconnect()
            why = f"the connection to {endpoint} was lost ({type(error).__name__}: {error})"
            raise refused or request.unanswered(why) from error

    def _connect(self, endpoint: str, limit: float) -> http.client.HTTPConnection:
        """Return a connection to the endpoint.  Raises Unreachable: nothing was sent yet."""
        present = self._connection
        if present is not None and present.sock is not None and self._connected_to == endpoint:
            present.sock.settimeout(limit)
            return present
        self._disconnect()
        address = endpoint.removeprefix(SECURE)
        wait = min(CONNECT_SECONDS, limit)
        connection = (
            http.client.HTTPConnection(address, timeout=wait)
            if address == endpoint
            else http.client.HTTPSConnection(
                address, timeout=wait, context=authorities(self._ca, self._certificate)
            )
        )
        try:
            connection.connect()
        except ssl.SSLError as error:
            reason = getattr(error, "verify_message", error.reason)
            names = []
            if "mismatch" in str(reason):
                names = names_at(host_and_port(endpoint), self._ca, self._certificate, wait)
            raise tls_failed(endpoint, str(reason), names) from error
        except OSError as error:
            raise unreachable(endpoint, error) from error
        connection.sock.settimeout(limit)
        self._connection, self._connected_to = connection, endpoint
        return connection


def _alert(connection: http.client.HTTPConnection) -> OSError | None:
    """Return the TLS alert that is still unread after a write has failed."""
    if isinstance(connection.sock, ssl.SSLSocket):
        try:
            connection.sock.setblocking(False)
            connection.sock.recv(1)
        except OSError as error:
            return error if "ALERT" in str(getattr(error, "reason", "")) else None
    return None
