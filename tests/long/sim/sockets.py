"""Programs with simulated sockets: the real client, and the real HTTP server of each node.

A request can stay in its socket, because the node is paused or the network holds it up.  The client
repeats it at another node and goes on, and the first node reads a late copy.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.error import ConnectionDone
from twisted.internet.task import deferLater
from twisted.internet.testing import StringTransport
from twisted.python.failure import Failure

from tests.long.sim.process import CrashingEngine
from tests.long.sim.remote import DELAY, Process
from uring.client import Client
from uring.request_handlers.client_limits import Limits
from uring.server.api.site import make_site
from uring.utils.runtime.errors import unreachable
from uring.utils.runtime.network import Receiver

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

KIND = "late copy"
SHARE = 0.1
"""The share of requests that stay in their sockets."""
PAUSED_SHARE = 0.1
"""The share of these for which the whole node is paused."""
LATE_SECONDS = (0.5, 4.0)


class LateCopies:
    """Decides which requests are late."""

    def __init__(self, world: World) -> None:
        self.world, self.random = world, world.random(KIND)

    def delay(self, life: Life) -> float:
        """Return how long the next request to ``life`` stays in its socket; usually 0."""
        if not self.is_next_late():
            return 0.0
        if self.random.random() < PAUSED_SHARE:
            return self.pause(life)
        return self._strike(life, KIND)

    def is_next_late(self, share: float = SHARE) -> bool:
        options = self.world.options
        is_wanted = self.world.faults.active and KIND not in options.without
        return is_wanted and self.random.random() < share * options.amount

    def pause(self, life: Life) -> float:
        """Pause a node that has a request, and return for how long."""
        life.pause(seconds := self._strike(life, f"{KIND} in a paused node"))
        return seconds

    def _strike(self, life: Life, what: str) -> float:
        world = self.world
        # The calm expects that nothing is paused any more.
        seconds = min(self.random.uniform(*LATE_SECONDS), world.options.seconds + 1.0 - world.now)
        world.faults.counts[what] += 1
        world.note(life, f"fault: {what}: for {seconds:.2f} s")
        return seconds


def _site(life: Life) -> Any:
    """Return the HTTP server of a process, which starts with its first client."""
    if life.site is None:
        engine: Any = CrashingEngine(life)
        life.site = make_site(engine, Limits(), frozenset({"node"}), life.clock, "sim")
        # Autobahn would set these timers in the global reactor.
        life.site.websockets.setProtocolOptions(
            autoPingInterval=0, openHandshakeTimeout=0, closeHandshakeTimeout=0
        )
    return life.site


class _NodeEnd(StringTransport):
    """The node's end of a connection."""

    protocol: Any

    def __init__(self, socket: Socket) -> None:
        super().__init__(lenient=True)
        self._socket = socket

    def accept(self) -> None:
        self.protocol = _site(self._socket.life).buildProtocol(self.getPeer())
        self.protocol.makeConnection(self)

    def read(self, data: bytes) -> None:
        if self.connected:
            self.protocol.dataReceived(data)

    def end(self) -> None:
        if self.connected:
            self.connected = False
            if self.producer is not None:
                self.producer.stopProducing()
            self.protocol.connectionLost(Failure(ConnectionDone()))

    def write(self, data: bytes) -> None:
        self._socket.to_client(data)

    def writeSequence(self, data: Any) -> None:
        self.write(b"".join(data))

    def loseConnection(self) -> None:
        self.disconnecting = True
        self._socket.close()

    abortConnection = loseConnection


@define(eq=False)
class Socket:
    """One connection, in which nothing overtakes.  See ``runtime.network.Stream``."""

    program: Program
    life: Life
    receiver: Receiver
    is_open: bool = field(default=True, init=False)
    _node_end: _NodeEnd = field(init=False)
    _for_node: deque[Callable[[], None]] = field(factory=deque, init=False)
    _for_client: deque[Callable[[], None]] = field(factory=deque, init=False)
    _stuck_until: float = field(default=0.0, init=False)

    def __attrs_post_init__(self) -> None:
        self._node_end = _NodeEnd(self)
        self._at_node(self._node_end.accept)

    def _at_node(self, work: Callable[[], None], delay: float = 0.0) -> None:
        now = self.life.world.now
        self._stuck_until = max(self._stuck_until, now + delay)
        self._for_node.append(work)
        self.life.later(self._stuck_until - now + DELAY, "", lambda: self._for_node.popleft()())

    def _at_client(self, work: Callable[[], None]) -> None:
        self._for_client.append(work)
        self.program.schedule(DELAY, lambda: self._for_client.popleft()())

    def write(self, data: bytes) -> None:
        if self.is_open:
            world = self.life.world
            may_be_late = not data.startswith(b"GET ") and self._stuck_until <= world.now
            delay = world.late_copies.delay(self.life) if may_be_late else 0.0
            self._at_node(partial(self._node_end.read, data), delay)

    def to_client(self, data: bytes) -> None:
        if self.is_open:
            self._at_client(partial(self.receiver.data_received, data))

    def close(self) -> None:
        """End the connection.  The node may notice that long after it has read the last request."""
        if self.is_open:
            self.is_open = False
            self.program.sockets.remove(self)
            self._at_client(partial(self.receiver.connection_lost, None))
            unread_for = max(0.0, self._stuck_until - self.life.world.now)
            self._at_node(self._node_end.end, unread_for + self.program.random.choice((0.0, 1.0)))

    abort = close


class _Network:
    def __init__(self, program: Program) -> None:
        self._program = program

    async def connect(self, endpoint: str, receiver: Receiver, timeout: float) -> Socket:
        program = self._program
        await deferLater(program.clock, DELAY)
        life = program.reach(endpoint)
        if life is None:
            raise unreachable(endpoint, ConnectionRefusedError())
        program.sockets.append(socket := program.socket_class(program, life, receiver))
        return socket

    async def routes(self, endpoint: str, timeout: float) -> list[_Network]:
        return [self]

    def rotate(self) -> None:
        """Each name has one address."""


@define(eq=False, repr=False)
class Program(Process):
    """A process whose client has a WebSocket, and uses REST only for the calls of operators."""

    socket_class = Socket
    token: str | None = None
    nodes: list[int] | None = None
    """The nodes that it uses; by default all."""
    client: Client = field(init=False)
    sockets: list[Socket] = field(factory=list, init=False)

    def __attrs_post_init__(self) -> None:
        self.client = Client(
            *self.endpoints(self.nodes),
            reactor=self.clock,
            timeout=2.0,
            attempt_timeout=0.4,
            token=self.token,
        )
        self.client._context.runtime.network = lambda *_: _Network(self)  # type: ignore[method-assign]

    def cut_off(self, seconds: float) -> None:
        super().cut_off(seconds)
        for socket in list(self.sockets):
            socket.close()

    def lost(self, life: Life) -> None:
        """The connections are gone with the process."""
        for socket in [each for each in self.sockets if each.life is life]:
            socket.close()
