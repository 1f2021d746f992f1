"""A mesh that loses, delays, repeats and reorders; links that break and come back."""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import TYPE_CHECKING, Any

from attrs import define, field

from uring.raft_node.peers.codec import decode_messages, encode_messages
from uring.raft_node.peers.hello import NEWEST, OLDEST, Hello
from uring.raft_node.peers.messages import Forward

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

DIAL_SECONDS = 0.12
CODEC_SHARE = 0.25
"""Of the frames, those that are encoded and decoded on their way."""


@define(eq=False)
class SimMesh:
    """Has the interface of ``uring.raft_node.peers.mesh.Mesh`` that a node uses."""

    life: Life
    members: dict[int, str] = field(factory=dict)
    links: dict[int, Life] = field(factory=dict)
    """By node: the process at the other end."""

    def set_members(self, members: Mapping[int, str]) -> None:
        self.members = {i: where for i, where in members.items() if i != self.life.id and where}

    def renew(self, peer: int) -> None:
        """Break the connection; it is made again with new hellos."""
        if peer in self.links:
            self.life.world.network.reset(self.life, self.links[peer])

    def renew_all(self, but: int = 0) -> None:
        for peer in self.links.keys() - {but}:
            self.renew(peer)

    def connected(self) -> set[int]:
        return set(self.links)

    def problems(self) -> list[dict[str, Any]]:
        return []

    def send(self, to: int, messages: Sequence[Any]) -> bool:
        world = self.life.world
        for message in messages:
            world.properties.sent(self.life, to, message)
        self.life.host.files.touch(writes=False)
        other = self.links.get(to)
        if other is None:
            return False
        world.network.transmit(self.life, other, messages)
        return True

    def hello(self) -> Hello:
        """Return what the real mesh would say first."""
        identity, life = self.life.directory.identity, self.life
        return Hello(
            version=OLDEST,
            newest=NEWEST,
            cluster_version=life.node.context.settings.cluster_version,
            cluster_id=identity.cluster_id,
            node_id=identity.node_id,
            instance_id=identity.instance_id,
            address=life.node.context.settings.address,
            applied=life.directory.state.applied_index,
        )


@define(eq=False)
class Weather:
    """The present faults of the network; everything is 0 when it is fine."""

    loss: float = 0.0
    delay: float = 0.0
    duplicate: float = 0.0
    reorder: float = 0.0


class Network:
    """All links of a world."""

    def __init__(self, world: World, random: Random) -> None:
        self.world, self.random = world, random
        self.weather = Weather()
        self.blocked: set[tuple[int, int]] = set()
        """Pairs (from, to) between which nothing gets through."""
        self.loses: Callable[[Life, Life, Any], bool] = lambda sender, receiver, message: False
        """The decision of a script about a message, beside the random faults."""
        self._busy_until: dict[tuple[int, int], float] = {}

    def begin(self) -> None:
        """Dial from time to time whoever is not connected."""
        self._dial_all()

    # -- links -----------------------------------------------------------------------------------

    def _dial_all(self) -> None:
        self.world.schedule(DIAL_SECONDS, "", self._dial_all)
        lives = [host.life for host in self.world.hosts.values() if host.life is not None]
        for position, one in enumerate(lives):
            for other in lives[position + 1 :]:
                if self.random.random() < 0.6:
                    self._dial(one, other)

    def _dial(self, one: Life, other: Life) -> None:
        pair = (one.id, other.id)
        if one.mesh.links.get(other.id) is other and other.mesh.links.get(one.id) is one:
            return
        if pair in self.blocked or pair[::-1] in self.blocked:
            return
        now = self.world.now
        if one.paused_until > now or other.paused_until > now:
            return
        if one.node is None or other.node is None or not self._want(one, other):
            return
        mine, theirs = one.mesh.hello(), other.mesh.hello()
        if self._refuses(one, theirs) or self._refuses(other, mine):
            return
        self._half(one, other, theirs)
        self._half(other, one, mine)

    def _refuses(self, life: Life, hello: Hello) -> bool:
        """Let ``life`` judge a hello; a process that ends over it connects to nobody."""
        answers: list[object] = []
        self.world.inside(life, lambda: answers.append(life.node.admission.check(hello)))
        return not life.alive or any(answers)

    def _want(self, one: Life, other: Life) -> bool:
        """Members dial each other; a spare has a seed."""
        return (
            other.id in one.mesh.members
            or one.id in other.mesh.members
            or not one.mesh.members
            or not other.mesh.members
        )

    def _half(self, one: Life, other: Life, hello: Hello) -> None:
        def up() -> None:
            if one.mesh.links.get(other.id) is not None:
                one.node.peers.on_down(other.id)
            if not other.alive:
                return
            one.mesh.links[other.id] = other
            one.node.admission.on_hello(hello)
            one.node.peers.on_up(other.id)

        one.later(self.random.random() * 0.01, f"link to {other.id} is up", up)

    def reset(self, one: Life, other: Life) -> None:
        """Break the connection between two processes; each learns of it."""
        for here, there in ((one, other), (other, one)):
            self._down(here, there, self.random.random() * 0.01)

    def _down(self, here: Life, there: Life, seconds: float) -> None:
        def down() -> None:
            if here.mesh.links.get(there.id) is there:
                del here.mesh.links[there.id]
                here.node.peers.on_down(there.id)

        here.later(seconds, f"link to {there.id} is down", down)

    def ended(self, life: Life, power: bool) -> None:
        """The others notice: at once if the kernel is left to say so, late otherwise."""
        for host in self.world.hosts.values():
            if host.life is not None and life.id in host.life.mesh.links:
                late = 4.0 if power else 0.005
                self._down(host.life, life, self.random.random() * late)

    # -- frames ----------------------------------------------------------------------------------

    def transmit(self, sender: Life, receiver: Life, messages: Sequence[Any]) -> None:
        """Let one frame be on its way, or not."""
        random, weather = self.random, self.weather
        counts = self.world.faults.counts
        if (sender.id, receiver.id) in self.blocked:
            counts["messages blocked"] += len(messages)
            return
        if weather.loss and random.random() < weather.loss:
            counts["messages lost"] += len(messages)
            return
        frame = [each for each in messages if not self.loses(sender, receiver, each)]
        if len(frame) < len(messages):
            counts["messages lost by script"] += len(messages) - len(frame)
            if not frame:
                return
        if random.random() < CODEC_SHARE:
            frame = decode_messages(encode_messages(frame))
        self.carry(sender, receiver, frame)
        if weather.duplicate and random.random() < weather.duplicate:
            counts["messages duplicated"] += len(messages)
            # The copy may be of a connection that is gone, and long overtaken.
            late = random.random() < 0.3
            for forward in (each for each in frame if type(each) is Forward):
                _note_repetition(sender, forward)
            self.carry(sender, receiver, frame, random.uniform(0.1, 3.0) if late else 0.0)

    def carry(self, sender: Life, receiver: Life, frame: list[Any], late: float = 0.0) -> None:
        """Let a frame arrive after a while, so many seconds ``late``."""
        random, weather, now = self.random, self.weather, self.world.now
        delay = random.uniform(0.0003, 0.004) + late
        if weather.delay:
            delay += random.expovariate(1 / weather.delay)
        at = now + delay
        pair = (sender.id, receiver.id)
        if late or (weather.reorder and random.random() < weather.reorder):
            self.world.faults.counts["messages reordered"] += len(frame)
        else:
            at = self._busy_until[pair] = max(at, self._busy_until.get(pair, 0.0))
        instances = (sender.host.instance, receiver.host.instance)
        what = ""
        if self.world.options.trace:
            what = f"<- {sender.id}: " + ", ".join(map(describe, frame))

        def arrive() -> None:
            # A connection does not outlive an emptied disk at either end.
            if (sender.host.instance, receiver.host.instance) == instances:
                receiver.heard[sender.id] = self.world.now
                receiver.node.peers.receive(sender.id, frame)

        receiver.later(at - now, what, arrive)


def _note_repetition(sender: Life, forward: Forward) -> None:
    """Let the sender of a duplicated Forward know of the copy, because TCP duplicates nothing.

    It then does not take a refusal for the answer to both.
    """
    batch = sender.node.command_batches._batches.get(forward.sequence)
    if batch is not None:
        batch.repeated = True


def describe(message: Any) -> str:
    """Return a message in a few words."""
    text = type(message).__name__
    term = getattr(message, "term", 0)
    parts = [f"t{term}"] if term else []
    for name in ("prev_index", "index", "last_index", "commit", "sequence", "status", "action"):
        value = getattr(message, name, None)
        if value:
            parts.append(f"{name.replace('_', ' ')} {value}")
    entries = getattr(message, "entries", ())
    if entries:
        parts.append(f"entries {entries[0].index}..{entries[-1].index}")
    if getattr(message, "reject", False):
        parts.append("reject")
    return f"{text}({' '.join(parts)})"
