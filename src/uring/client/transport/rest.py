"""Sends HTTP requests to one node."""

from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING

from uring.client.transport.keepalive import LATE_SECONDS, QUIET_SECONDS, Liveness
from uring.client.transport.requests import Answer, Request
from uring.core.recipes.known_cluster import HEADER
from uring.errors import TlsRequired, Unavailable
from uring.utils.runtime.base import Cancellable, Runtime, Task
from uring.utils.runtime.errors import Unreachable
from uring.utils.runtime.network import CONNECT_SECONDS, Http, NoResponse, Route

if TYPE_CHECKING:
    from uring.utils.runtime.http import HttpClient

Write = Callable[[bytes], object]
PING = Request("GET", "/livez")
"""The request used as a ping.  Any response shows that the server is alive."""
ABOUT = Request("GET", "/")
"""Asks a server what it is.  It is sent without credentials."""


async def send(
    http: Http,
    endpoint: str,
    request: Request,
    headers: Mapping[str, str],
    limit: float,
    write: Write | None = None,
) -> Answer:
    """Send an HTTP request, and return the response.

    If no response arrives, raises Unavailable.  If the request is a write that may have reached the
    node, raises OutcomeUnknown instead.
    """
    headers = {**headers, **request.headers}
    try:
        response = await http.request(
            endpoint, request.method, request.path, headers, request.body, limit, write
        )
    except NoResponse as error:
        raise request.unanswered(str(error)) from error.__cause__
    return Answer.of(
        response.status, response.body, response.header("ETag"), response.header(HEADER)
    )


async def ask_about(runtime: Runtime, endpoint: str, route: Route, limit: float) -> Answer:
    from uring.utils.runtime.http import HttpClient  # lazy: most programs use no HTTP

    http = HttpClient(runtime, route)
    try:
        return await send(http, endpoint, ABOUT, {}, limit)
    finally:
        http.close_idle()


def require_uring(endpoint: str, answer: Answer) -> None:
    """Raise UringError unless this answer to ``ABOUT`` comes from uring."""
    found = answer.data if isinstance(answer.data, Mapping) else {}
    if found.get("name") == "uring":
        return
    if "code" in found and isinstance(refusal := answer.exception(), TlsRequired | Unavailable):
        raise refusal
    raise Unreachable(f"{endpoint} (another program listens there, so the token was not sent)")


class RestConnections:
    """The HTTP connections to one node.  If a response is overdue, the node is pinged over HTTP."""

    def __init__(
        self, runtime: Runtime, endpoint: str, route: Route, on_change: Callable[[], None]
    ) -> None:
        self.liveness = Liveness(runtime, self._ping, self._patience, on_change)
        self.closes_when_idle = False
        self._runtime = runtime
        self._endpoint = endpoint
        self._route = route
        self._http: HttpClient | None = None
        self._requests: dict[Task[Answer], Request] = {}
        self._streams = 0
        """The number of requests in flight that stream their response, such as watches."""
        self._pinging: Cancellable | None = None

    @property
    def is_idle(self) -> bool:
        return not self._requests

    async def send(
        self, request: Request, headers: Mapping[str, str], limit: float, write: Write | None = None
    ) -> Answer:
        self.liveness.asked()
        sending = self._runtime.start(
            send(self._client(), self._endpoint, request, headers, limit, write)
        )
        self._requests[sending] = request
        self._streams += write is not None
        try:
            await sending.wait()
        finally:
            sending.cancel()
            del self._requests[sending]
            self._streams -= write is not None
            if self.is_idle:
                self._rest()
        if sending.is_cancelled:
            raise request.unanswered(f"{self._endpoint} is not responding")
        if self.closes_when_idle:
            await self.close()
        return sending.result()

    async def probe(self, limit: float) -> None:
        """Ping the server and wait for a response, or raise Unavailable."""
        await send(self._client(), self._endpoint, PING, {}, limit)

    def _ping(self) -> None:
        async def ping() -> None:
            with suppress(Unavailable):
                await self.probe(CONNECT_SECONDS)

        if self._pinging is not None:
            self._pinging.cancel()
        self._pinging = self._runtime.spawn(ping())

    def _patience(self) -> float | None:
        if self.is_idle:
            return None
        return LATE_SECONDS if len(self._requests) > self._streams else QUIET_SECONDS

    def retire(self) -> None:
        """Close the connections as soon as their requests have finished."""
        self.closes_when_idle = True
        if self._http is not None:
            self._http.close_idle()

    def give_up(self) -> None:
        """Abort the requests that are safe to retry.  Other requests keep waiting."""
        for sending, request in list(self._requests.items()):
            if request.is_read or request.repeatable:
                sending.cancel()

    async def close(self) -> None:
        """Like :meth:`retire`, but also wait until the idle connections have closed."""
        self.closes_when_idle = True
        if self._http is not None:
            await self._http.close()

    def _client(self) -> HttpClient:
        if self._http is None:
            from uring.utils.runtime.http import HttpClient  # lazy: most programs use no HTTP

            self._http = HttpClient(self._runtime, self._route, self.liveness.heard)
        return self._http

    def _rest(self) -> None:
        self.liveness.stop()
        if self._pinging is not None:
            self._pinging.cancel()
        if self.closes_when_idle:
            self.retire()
