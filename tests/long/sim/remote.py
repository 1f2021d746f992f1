"""Real clients of a simulated cluster: their requests and watches, without sockets."""

import json
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from attrs import Factory, define, field
from twisted.internet import error
from twisted.internet.defer import Deferred, fail
from twisted.internet.task import deferLater

from tests.long.sim.clock import Call
from tests.support.rest import as_command, as_message, as_response
from tests.support.watch_sockets import ObservedSession, use_sockets
from uring.client import Client
from uring.client.websocket_session import WebSocketSession
from uring.errors import Unavailable
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.websocket.session import Session

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

DELAY = 0.002
LOST = 0.03
"""The share of requests, and of answers, that get lost."""


@define(eq=False)
class WorldCall(Call):
    """A delayed call that can be put off."""

    world: World = field(kw_only=True)

    def reset(self, delay: float) -> None:
        self.at = self.world.now + delay


@define(eq=False)
class WorldClock:
    """The part of ``IReactorTime`` that clients use, with the time of the simulated world."""

    remote: Process

    def seconds(self) -> float:
        return self.remote.world.now

    def callLater(self, delay: float, function: Callable[..., Any], *arguments: Any) -> Call:
        world = self.remote.world
        call = WorldCall(world.now + delay, world=world)

        def fire() -> None:
            if call.active() and world.now < call.at:
                self.remote.schedule(call.at - world.now, fire)
            elif call.active():
                call.cancel()
                function(*arguments)

        self.remote.schedule(delay, fire)
        return call

    def callFromThread(self, function: Callable[..., Any], *arguments: Any) -> None:
        """Do nothing: coroutines are discarded only when the world has ended."""


@define(eq=False, repr=False)  # a generated repr would describe the whole world
class Process:
    """A process on another machine."""

    world: World
    random: Any
    clock: Any = field(default=Factory(WorldClock, takes_self=True), init=False)
    paused_until: float = field(default=0.0, init=False)
    has_ended: bool = field(default=False, init=False)
    """Whether it was killed.  Its coroutines go on, but reach no node, and are not checked."""
    _cut_off_until: float = field(default=0.0, init=False)

    def endpoints(self, nodes: Iterable[int] | None = None) -> list[str]:
        """Return the addresses of some nodes, by default of all, in a random order."""
        ids = list(nodes or self.world.hosts)
        self.random.shuffle(ids)
        return [f"node:{node_id}" for node_id in ids]

    def schedule(self, delay: float, work: Callable[[], None]) -> None:
        """Do ``work`` in this process, which may be paused by then."""

        def fire() -> None:
            if self.world.now < self.paused_until:
                self.schedule(self.paused_until - self.world.now, work)
            else:
                work()

        self.world.schedule(delay, "", fire)

    def cut_off(self, seconds: float) -> None:
        """Let no message arrive or leave for so long."""
        self._cut_off_until = self.world.now + seconds

    def kill(self) -> None:
        self.has_ended = True
        self.cut_off(float("inf"))

    def reach(self, address: str) -> Life | None:
        """Return the node at ``address``, or None if a connection would fail."""
        life = (self.world.entrance or self.world.hosts[int(address.rpartition(":")[2])]).life
        is_there = life is not None and life.node is not None
        return life if is_there and self.world.now >= self._cut_off_until else None


@define(eq=False)
class Remote(Process):
    """A process whose client uses REST at every node, and needs no token."""

    client: Client = field(init=False)
    _sockets: list[tuple[Life, WebSocketSession]] = field(factory=list, init=False)

    def __attrs_post_init__(self) -> None:
        self.client = Client(*self.endpoints(), reactor=self.clock, http=self, timeout=1.0)
        use_sockets(self.client, self.connect_websocket)

    def cut_off(self, seconds: float) -> None:
        super().cut_off(seconds)
        for _, socket in self._sockets:
            socket.connection_lost("cut off")

    def request(self, method: str, url: bytes, **options: Any) -> Deferred[Any]:
        """See treq.client.HTTPClient."""
        name, fields = as_command(method, url.decode(), options.get("data"))
        life = self.reach(url.decode().split("/")[2])
        answer: Deferred[Any] = Deferred()
        if life is None:
            return fail(error.ConnectionRefusedError())

        def reply(text: bytes) -> None:
            if self.random.random() >= LOST:
                self.schedule(DELAY, lambda: tell(json.loads(text)))

        def tell(found: dict[str, Any]) -> None:
            if not answer.called:
                answer.callback(as_response(name, found))

        def ask() -> None:
            Session(life.node.engine, Limits(), "sim", reply, lambda busy: None).received(
                as_message(name, fields)
            )

        if self.random.random() >= LOST:
            life.later(DELAY, "", ask)
        return answer

    async def connect_websocket(self) -> WebSocketSession:
        """Return a session with the real other side."""
        await deferLater(self.clock, DELAY)
        life = self.reach(self.client.address)
        if life is None:
            raise Unavailable("nobody there")

        def send(text: bytes) -> None:
            life.later(DELAY, "", lambda: there.received(text))

        def hang_up() -> None:
            life.later(DELAY, "", there.close)
            here.connection_lost("closed")

        def receive(text: bytes) -> None:
            def arrive() -> None:
                if here._close_reason is None:
                    here.text_received(text)

            self.schedule(DELAY, arrive)

        here = ObservedSession(self.clock, send, hang_up, 2.0)
        there = Session(life.node.engine, Limits(), "sim", receive, lambda busy: None)
        self._sockets = [each for each in self._sockets if each[1]._close_reason is None]
        self._sockets.append((life, here))
        return here

    def lost(self, life: Life) -> None:
        """The connections are gone with the process."""
        for there, socket in self._sockets:
            if there is life:
                self.schedule(DELAY, lambda socket=socket: socket.connection_lost("gone"))  # type: ignore[misc]
