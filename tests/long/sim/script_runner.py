"""Where scripts are played: faults in an order that chance hardly ever finds.

Each script is a generator.  What it yields is what it waits for: a condition, looked at after every
step of the world, and the simulated seconds after which it gives up.  Meanwhile it decides which
messages are lost, or come late.  That is all it may do, beside ending processes, asking for what
operators ask for, and reading and writing as a client: whatever goes wrong then is the node's own
doing.
"""

from collections.abc import Callable, Generator, Iterable, Mapping
from random import Random
from typing import TYPE_CHECKING, Any

from tests.long.sim.process import address
from tests.support.commands import get, put, single

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

Condition = Callable[[], object]
Script = Generator[tuple[Condition, float]]
Lost = Callable[["Life", "Life", Any], bool]
Play = Callable[["ScriptRunner", Random], Script]

SHARE = 0.3
"""Of the worlds, those in which scripts are played."""
FIRST = (0.8, 2.0)
"""Seconds in which the first one begins, and after it the next."""


class ScriptRunner:
    """The tools of scripts, and the script that is being played."""

    def __init__(self, world: World, scripts: Mapping[str, Play]) -> None:
        self.world = world
        self.random = world.random("script")
        self.is_open = self.random.random() < SHARE
        self._scripts = scripts
        self._kept: list[tuple[Life, Life, Any]] = []
        self._script: Script | None = None
        self._name = ""
        self._condition: Condition = lambda: False
        self._deadline = 0.0

    def begin(self) -> None:
        """Play one after the other, if this world has any."""
        names = [name for name in self._scripts if name not in self.world.options.without]
        if self.is_open and names:
            self._plan(names)

    def _plan(self, names: list[str]) -> None:
        self.world.schedule(self.random.uniform(*FIRST), "", lambda: self._start(names))

    def _start(self, names: list[str]) -> None:
        if not self.world.faults.active:
            return
        self._name = self.random.choice(names)
        self._names = names
        self._script = self._scripts[self._name](self, Random(self.random.random()))
        self.world.note(None, f"script: {self._name}")
        self._advance()

    def look(self) -> None:
        """See after a step whether the script can go on, or has waited for too long."""
        if self._script is None:
            return
        if self.world.now >= self._deadline:
            self.end("waited in vain")
        elif self._condition():
            self._advance()

    def _advance(self) -> None:
        assert self._script is not None
        try:
            self._condition, seconds = next(self._script)
        except StopIteration:
            self.end("done")
        else:
            self._deadline = self.world.now + seconds

    def end(self, why: str) -> None:
        """Let every message through again."""
        if self._script is not None:
            self.world.note(None, f"script: {self._name}: {why}")
            self._script = None
            self._kept.clear()
            self.world.network.loses = lambda sender, receiver, message: False
            if self.world.faults.active:
                self._plan(self._names)

    # -- what scripts may do -----------------------------------------------------------------------

    def lose(self, lost: Lost) -> None:
        """Decide from now on which messages are lost."""
        self.world.faults.counts[self._name] += 1
        self.world.network.loses = lost

    def keep(self, sender: Life, receiver: Life, message: Any) -> None:
        """Keep a copy of a message on its way, to deliver it later."""
        self._kept.append((sender, receiver, message))

    def deliver(self) -> None:
        """Let everything arrive that was kept."""
        kept, self._kept = self._kept, []
        for sender, receiver, message in kept:
            self.world.network.carry(sender, receiver, [message])

    def kept_of(self, kind: type) -> set[int]:
        """Return from whom messages of a kind are kept."""
        return {sender.id for sender, _, message in self._kept if type(message) is kind}

    def life(self, node: int) -> Life | None:
        life = self.world.hosts[node].life
        return life if life is not None and life.node is not None else None

    def leads(self, node: int, after: int = 0) -> bool:
        """Return whether ``node`` leads a term later than ``after``."""
        life = self.life(node)
        return life is not None and life.node.raft.is_leader and life.node.raft.term > after

    def write(self, life: Life, count: int = 1) -> None:
        """Write as clients do that hang up at once; each write is an entry of its own."""
        for number in range(count):
            command = put("script", f"{self.world.now:.4f} {number}")
            life.later(
                number * 0.02,
                "a script writes",
                lambda command=command: life.node.engine.submit([command], lambda answer: None),  # type: ignore[misc]
            )

    def read(self, life: Life) -> None:
        """Read as a client does; the answer must not be older than the question."""

        def ask() -> None:
            committed = self.world.properties.highest
            life.node.engine.query(
                [get("script")],
                single(lambda answer: self.world.properties.read(life, committed, answer)),
            )

        life.later(0.0, "a script reads", ask)

    def successor(self, term: int) -> Life | None:
        """Return the leader, if its term is later than ``term``."""
        leader = self.world.leader()
        return leader if leader is not None and leader.node.raft.term > term else None

    def sleep(self, seconds: float) -> Script:
        until = self.world.now + seconds
        yield lambda: self.world.now >= until, seconds + 1.0

    def wait_for_leader(self) -> Generator[tuple[Condition, float], None, Life]:
        yield self.settled, 3.0
        return self.settled()

    def restart(self, life: Life, random: Random) -> None:
        self.world.end(life, "it is restarted by a script", power=random.random() < 0.5)

    def settled(self) -> Life | None:
        """Return the leader once it has committed all it has and leads all the voters."""
        leader = self.world.leader()
        if leader is None:
            return None
        raft = leader.node.raft
        voters = raft.conf_state.voters
        peers = {life.id for life in self.world.lives()}
        if raft.commit < raft.last_index or leader.id not in voters or not peers >= {*voters}:
            return None
        return leader if len(voters) >= 3 and not raft.conf_change_pending else None


def between(one: Life, other: Life, some: Iterable[int]) -> bool:
    """Return whether a message would enter or leave the group ``some``."""
    return (one.id in some) is not (other.id in some)


def is_durable(life: Life, index: int, term: int) -> bool:
    """Return whether a node has an entry on its disk."""
    log = life.directory.log
    if log.database.health.failure is not None:
        return False
    return bool(log.first_index() <= index <= log.last_index() and log.term(index) == term)


def own_is_durable(runner: ScriptRunner, node: int) -> bool:
    """Return whether a leader's first entry of its term is on its own disk."""
    life = runner.life(node)
    return life is not None and is_durable(
        life, life.node.context.directory.log.last_index(), life.node.raft.term
    )


def has(runner: ScriptRunner, node: int, index: int) -> bool:
    """Return whether the log of a node reaches ``index`` on its disk."""
    life = runner.life(node)
    return life is not None and life.directory.log.last_index() >= index


def add(life: Life, node: int) -> None:
    """Ask ``life`` to add a node."""

    def act() -> None:
        life.node.engine.add_member(node, address(node)).addErrback(lambda failure: None)

    life.later(0.0, f"a script adds {node}", act)


def remove(life: Life, node: int) -> None:
    """Ask ``life`` to remove a node."""

    def act() -> None:
        life.node.engine.remove_member(node, True).addErrback(lambda failure: None)

    life.later(0.0, f"a script removes {node}", act)
