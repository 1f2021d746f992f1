"""A cluster of one in memory, and the real client in front of it, without sockets.

Machines, leases, doors of the WebSocket and watches are the real ones.  Requests are answered at
once, get lost, or hang, as the test says.
"""

import json
from collections.abc import Callable
from typing import Any
from urllib.parse import unquote

from twisted.internet import error
from twisted.internet.defer import Deferred, fail, succeed
from twisted.internet.task import Clock, LoopingCall

from tests.support.fake_engine import FakeEngine
from tests.support.rest import Response, as_command, as_message, as_response
from tests.support.watch_sockets import ObservedSession, use_sockets
from uring.client import Client
from uring.client.websocket_session import WebSocketSession
from uring.core.keyspace import leases
from uring.core.keyspace.commands import Lease
from uring.core.keyspace.state_machine import Applied, StateMachine
from uring.errors import Unavailable
from uring.raft_node.maintenance.lease_expiry import LeaseExpiry
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.timers.counts import GetTimers
from uring.request_handlers.websocket.session import Session

TICK = 0.05
ADDRESS = "127.0.0.1:8081"


class MeasuredStateMachine:
    """Tells of leases, as the node does."""

    def __init__(self, touched: Callable[[list[Lease]], None]) -> None:
        self._machine = StateMachine()
        self._touched = touched
        self.query = self._machine.query

    def apply(self, *args: Any) -> Applied:
        applied = self._machine.apply(*args)
        self._touched(applied.leases)
        return applied


class MemoryCluster:
    """The cluster; :meth:`client` makes clients of it."""

    def __init__(self, clock: Clock) -> None:
        self.clock = clock
        machine: Any = MeasuredStateMachine(lambda leases: self.lessor.on_applied(leases))
        self.engine = FakeEngine(clock=clock, state_machine=machine)
        self.lessor = LeaseExpiry(
            read=lambda after, count: leases.list_all(self.engine.state, after, count),
            submit=self.engine.submit,
            step=2 * TICK,
        )
        self.lessor.tick(1, 0.0)
        self._ticking = LoopingCall(self.lessor.tick, 1, TICK)
        self._ticking.clock = clock
        self._ticking.start(TICK)
        self.asked: list[str] = []
        """The commands that came, in order, except Stamp."""
        self.lost_answers: list[str] = []
        """Commands whose next answer gets lost, after they were carried out."""
        self.away = False
        """Whether nobody can reach the cluster."""
        self.hangs = False
        """Whether requests are not answered at all."""
        self.skews = [0.001]
        """The seconds by which the clock of each node is ahead."""
        self._answers: dict[str, Any] = {}
        self._sockets: list[WebSocketSession] = []

    def client(self, **options: Any) -> Client:
        """Return a client that reaches this cluster."""
        client = Client(ADDRESS, reactor=self.clock, http=self, **options)
        use_sockets(client, self.connect_websocket)
        return client

    def leave(self) -> None:
        """Let nobody reach the cluster any more."""
        self.away = True
        for socket in self._sockets:
            socket.connection_lost("gone")

    # -- requests --------------------------------------------------------------------------------

    def request(self, method: str, url: bytes, **options: Any) -> Deferred[Any]:
        """See treq.client.HTTPClient."""
        if self.away:
            return fail(error.ConnectionRefusedError())
        if self.hangs:
            return Deferred()
        if url.endswith(b"/cluster"):
            members = [{"wall_time": self.clock.seconds() + it, "age": 0} for it in self.skews]
            return succeed(Response(200, json.dumps(members).encode()))
        if b"/timers/" in url and b"/kv" not in url:
            task = GetTimers(unquote(url.decode().rpartition("/")[2]))
            answer = Deferred.fromCoroutine(task.run(self.engine))
            return answer.addCallback(lambda it: Response(200, json.dumps(it[1]).encode()))
        name, fields = as_command(method, url.decode(), options.get("data"))
        if name != "Stamp":
            self.asked.append(name)
        once = options.get("headers", {}).get("Idempotency-Key")
        reply = self._answers.get(once) if once else None
        if reply is None:
            reply = self._carry_out(name, fields)
            if once:
                self._answers[once] = reply
        if name in self.lost_answers:
            self.lost_answers.remove(name)
            return fail(error.ConnectionLost())
        return succeed(as_response(name, reply))

    def _carry_out(self, name: str, fields: dict[str, Any]) -> Any:
        replies: list[Any] = []
        session = Session(
            self.engine, Limits(), "0", lambda text: replies.append(json.loads(text)), print
        )
        session.received(as_message(name, fields))
        (reply,) = replies
        return reply

    # -- sockets ---------------------------------------------------------------------------------

    async def connect_websocket(self, reactor: Any = None) -> WebSocketSession:
        """Return a session with the real other side, for a client with its own ``reactor``."""
        reactor = reactor or self.clock
        if self.away or self.hangs:
            raise Unavailable("nobody there")

        def hang_up() -> None:
            there.close()
            here.connection_lost("closed")

        def send(text: bytes) -> None:
            self.clock.callLater(0, there.received, text)

        def receive(text: bytes) -> None:
            reactor.callLater(0, arrive, text)

        def arrive(text: bytes) -> None:
            if here._close_reason is None:
                here.text_received(text)

        here = ObservedSession(reactor, send, hang_up, 5.0)
        there = Session(self.engine, Limits(), "0", receive, lambda busy: None)
        self._sockets.append(here)
        return here
