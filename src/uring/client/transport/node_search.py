"""The search for a node that answers, among all endpoints and their addresses (RFC 8305)."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from uring.client.transport.keepalive import Liveness
from uring.client.transport.rest import RestConnections
from uring.client.transport.websocket_connection import STAMPED, UNSTAMPED, Connection
from uring.client.transport.websocket_frames import NoWebSocket
from uring.errors import TooManyFailures, Unauthorized, Unavailable, UringError
from uring.runtime.base import Runtime
from uring.runtime.errors import most_informative, unreachable
from uring.runtime.happy_eyeballs import hedge, race
from uring.runtime.network import CONNECT_SECONDS, Network, Route

_REFUSALS = (Unauthorized.status, TooManyFailures.status, Unavailable.status)
"""Answers of a node to the handshake that it would give to any request."""


class Node:
    """The connections to one address of an endpoint.  ``on_change`` is that of Liveness."""

    def __init__(
        self, runtime: Runtime, endpoint: str, route: Route, on_change: Callable[[Node], None]
    ) -> None:
        self.endpoint, self.route = endpoint, route
        self.on_change = partial(on_change, self)
        self.rest = RestConnections(runtime, endpoint, route, self.on_change)
        self.connection: Connection | None = None

    @property
    def is_silent(self) -> bool:
        return any(each.is_silent for each in self._livenesses())

    @property
    def is_dead(self) -> bool:
        return any(each.is_dead for each in self._livenesses())

    def _livenesses(self) -> list[Liveness]:
        return [each.liveness for each in (self.rest, self.connection) if each is not None]

    def retire(self) -> None:
        """Let the feeds move, and close the connections when their calls have ended."""
        self.rest.retire()
        if self.connection is not None:
            self.connection.retire()

    def give_up(self) -> None:
        """End all that can continue at another node."""
        self.rest.give_up()
        if self.connection is not None:
            self.connection.give_up()


class Fallback(NamedTuple):
    """The knowledge that a node must be asked by REST, which holds ``until`` some time."""

    until: float
    has_websocket: bool
    """True for a node of version 0.1, whose WebSocket serves for one watch."""


class Plan(NamedTuple):
    """The order, the needs and the times of one search."""

    endpoints: Sequence[str]
    needs_websocket: bool
    is_replacement: bool
    """Whether the present node is silent, so that even the only address must prove its life."""
    delay: float
    timeout: float
    """For each address."""


class Finder:
    """Opens connections to nodes, and remembers the endpoints without WebSockets."""

    def __init__(
        self,
        runtime: Runtime,
        network: Network,
        authorization: Mapping[str, str],
        on_change: Callable[[Node], None],
    ) -> None:
        self.connections: set[Connection] = set()
        """All that have not ended."""
        self._opening: set[Connection] = set()
        self.fallbacks: dict[str, Fallback] = {}
        self._runtime, self._network, self._on_change = runtime, network, on_change
        self._headers = {**authorization, "Sec-WebSocket-Protocol": f"{STAMPED}, {UNSTAMPED}"}

    def needs_rest(self, endpoint: str) -> bool:
        fallback = self.fallbacks.get(endpoint)
        return fallback is not None and self._runtime.seconds() < fallback.until

    def no_answer(self, endpoint: str) -> Unavailable:
        """Return the error of an attempt that still waits; its server may have been reached."""
        if any(each.endpoint == endpoint and each.socket.was_reached for each in self._opening):
            return Unavailable(f"no answer from {endpoint} in time")
        return unreachable(endpoint, TimeoutError())

    async def find(self, plan: Plan, failures: dict[str, UringError]) -> Node:
        """Return the first node that answers.  Raises UringError.

        ``failures`` gets the error of each endpoint when it happens.  A node that refuses, as it
        does during an election, is asked again as long as another one hangs.  An address that
        hangs gets further connections: a load balancer may give them to another node, and an outage
        may have lost the handshake.
        """

        def failed(endpoint: str, error: UringError) -> None:
            failures[endpoint] = most_informative((failures.get(endpoint, error), error))

        async def at_endpoint(endpoint: str) -> Node:
            try:
                routes = await self._network.routes(endpoint, min(plan.timeout, CONNECT_SECONDS))
            except Unavailable as error:
                failed(endpoint, error)
                raise
            addresses = len(plan.endpoints) * len(routes)
            has_choice = plan.is_replacement or addresses > 1
            attempts = [partial(at_address, endpoint, each, has_choice) for each in routes]
            delay = 2 * addresses * plan.delay  # the other addresses come first
            return await first_of(
                [partial(hedge, self._runtime, each, delay, Node.retire) for each in attempts]
            )

        async def at_address(endpoint: str, route: Route, has_choice: bool) -> Node:
            node = Node(self._runtime, endpoint, route, self._on_change)
            try:
                if plan.needs_websocket and not self.needs_rest(endpoint):
                    node.connection = await self._open(node, plan.timeout)
                if node.connection is None and has_choice:
                    await node.rest.probe(plan.timeout)
            except Unavailable as error:
                failed(endpoint, error)
                raise
            return node

        first_of = partial(race, self._runtime, delay=plan.delay, discard=Node.retire, repeat=True)
        found: Node = await first_of([partial(at_endpoint, each) for each in plan.endpoints])
        return found

    async def _open(self, node: Node, timeout: float) -> Connection | None:
        """Return the connection for commands, or None for REST.  Raises UringError."""
        endpoint = node.endpoint
        connection = Connection(self._runtime, endpoint, self.connections.discard, node.on_change)
        self._opening.add(connection)
        try:
            await connection.socket.open(node.route, endpoint, self._headers, timeout)
        except NoWebSocket as error:
            self._fall_back(endpoint, error, timeout)
            return None
        finally:
            self._opening.discard(connection)
        self.connections.add(connection)
        if connection.socket.subprotocol in (STAMPED, UNSTAMPED):
            self.fallbacks.pop(endpoint, None)
            # Later releases send pongs by themselves during a large message, which costs less.
            connection.socket.pings_within_messages = connection.socket.subprotocol == UNSTAMPED
            return connection
        self.fallbacks[endpoint] = Fallback(self._runtime.seconds() + 60, has_websocket=True)
        connection.retire()
        return None

    def _fall_back(self, endpoint: str, error: NoWebSocket, timeout: float) -> None:
        """Use REST for a while after a failed handshake, or raise the node's refusal."""
        answer = error.answer
        if answer is None:  # more likely a node that has failed than a proxy
            seconds = 2 * timeout if error.is_silent else 1
        elif answer.code in _REFUSALS and isinstance(answer.data, dict) and "code" in answer.data:
            raise answer.exception()
        else:
            seconds = 1 if answer.code >= 502 else 60  # 502: the proxy has no node now
        self.fallbacks[endpoint] = Fallback(self._runtime.seconds() + seconds, has_websocket=False)
        if error.is_silent:
            raise error
