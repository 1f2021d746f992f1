"""Simulated machines, and the processes that run on them one after the other."""

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger, formatEvent
from twisted.python.failure import Failure

from tests.long.sim.clock import SimClock
from tests.long.sim.disk import SimDisk
from tests.long.sim.network import SimMesh
from tests.long.sim.properties import Violation
from tests.long.sim.replicas import WatchedNode, WatchedStateMachine
from tests.long.sim.stores import Crashed, Files, open_files
from uring.core.partitions.keeper import Keeper
from uring.raft_node.context import Context
from uring.raft_node.fail_stop import ProgramTooOld
from uring.raft_node.members.cluster_version import VERSION
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.settings import NodeSettings
from uring.raft_node.store.failures import DirectoryError, StoreFailed

if TYPE_CHECKING:
    from tests.long.sim.world import World

TICK = 0.05
ELECTION_TICKS = 10
FACTS = {"uptime": 0.0, "disk_free": 0.0, "disk_total": 0.0}


def address(node_id: int) -> str:
    """Return where a node can be reached."""
    return f"node{node_id}:1"


@define(eq=False)
class Host:
    """One machine: its disk outlives its processes."""

    id: int
    files: Files
    instance: bytes = b""
    lives: int = 0
    life: Life | None = None
    cluster_version: int = VERSION
    """The cluster version that its program supports."""
    went_back: bool = False
    """An operator has put an older program in the place of a newer one."""
    is_on: bool = True
    """False while no process is to run here: a spare, or a member that was removed."""


@define(eq=False)
class CrashingEngine:
    """The engine of a node for coroutines, which would take the end of the process for an error."""

    life: Life

    def __getattr__(self, name: str) -> Any:
        return getattr(self.life.node.engine, name)

    def query(self, *arguments: Any, **options: Any) -> None:
        try:
            self.life.node.engine.query(*arguments, **options)
        except Crashed as crash:
            self._end(Failure(crash))

    def add_member(self, *arguments: Any) -> Deferred[None]:
        return self.life.node.engine.add_member(*arguments).addErrback(self._end)

    def remove_member(self, *arguments: Any) -> Deferred[None]:
        return self.life.node.engine.remove_member(*arguments).addErrback(self._end)

    def _end(self, failure: Failure) -> Deferred[None]:
        """End the process if it has crashed, and never answer."""
        failure.trap(Crashed)
        self.life.later(0.0, "", failure.raiseException)
        return Deferred()


@define(eq=False)
class HesitantEngine(CrashingEngine):
    """The engine of a keeper."""

    chance: Random

    def submit(self, *arguments: Any) -> None:
        """Submit commands a little later, so that others have changed what they depend on."""
        delay = self.chance.choice((0.0, 0.0, 2.0)) * self.chance.random()
        self.life.later(delay, "", lambda: self.life.node.engine.submit(*arguments))


@define(eq=False)
class Life:
    """One process of one host."""

    world: World
    host: Host
    number: int
    rate: float
    alive: bool = True
    paused_until: float = 0.0
    pauses: list[tuple[float, float]] = field(factory=list)
    """The times, from and to, during which the process stood still."""
    timers_last: bool = False
    """Whether it reads what has arrived before it looks at its timers, after a pause."""
    began: float = 0.0
    renewed: dict[tuple[int, int], float] = field(factory=dict)
    """(lease, its renewals in the log) -> when a renewal was last applied or confirmed here."""
    heard: dict[int, float] = field(factory=dict)
    """Node -> when a message of it arrived last."""
    stopped: str = ""
    """Why it wants to end."""
    disk_faulty: bool = False
    id: int = field(init=False)
    clock: SimClock = field(init=False)
    node: Any = field(default=None, init=False)
    directory: Any = field(default=None, init=False)
    mesh: SimMesh = field(init=False)
    site: Any = field(default=None, init=False)
    """Its HTTP server, once a client has connected."""
    failure: str = field(default="", init=False)
    """The exception logged last."""

    def __attrs_post_init__(self) -> None:
        self.id = self.host.id
        self.began = self.world.now
        chance = self.world.random(f"life {self.id}.{self.number} clock")
        self.clock = SimClock(self, chance, self.rate, chance.uniform(0, 1e6))
        self.mesh = SimMesh(self)

    def later(self, seconds: float, what: str, work: Callable[[], None]) -> None:
        """Do something in this process, unless it has ended by then."""
        self.world.schedule(seconds, what, work, self)

    def pause(self, seconds: float) -> None:
        """Let the process stand still for so long from now on."""
        now = self.world.now
        begin = self.pauses.pop()[0] if now < self.paused_until else now
        self.paused_until = max(self.paused_until, now + seconds)
        self.pauses.append((begin, self.paused_until))
        self.timers_last = not self.timers_last

    def fail_stop(self, reason: str) -> None:
        """Take note that the node wants its process to end."""
        self.stopped = self.stopped or reason

    def logged(self, event: Any) -> None:
        """Take what the node writes to its log."""
        failure = event.get("log_failure")
        if failure is not None:
            self.failure = failure.getTraceback()
        if self.world.options.trace:
            self.world.note(self, formatEvent(event))

    def start(self) -> None:
        """Open the data directory and start the node.  Raises Violation if it cannot be opened."""
        host = self.host
        self.world.note(self, "starts")
        try:
            self.directory = open_files(host.files, host.id)
            self.directory.state.gather_bytes = self.world.gather_bytes
            self.directory.state.cache.limit = self.world.cache_bytes
            host.instance = self.directory.identity.instance_id
            self._build()
        except ProgramTooOld as error:
            self.fail_stop(str(error))
            return
        except (StoreFailed, DirectoryError) as error:
            if not self.disk_faulty:
                raise Violation(f"node {host.id} cannot open its directory: {error}") from error
            self.fail_stop(str(error))
            return
        self.world.properties.started(self)
        self.node.start()
        if self.world.has_keepers:
            chance = self.world.random(f"keeper {self.id}.{self.number}")
            engine: Any = HesitantEngine(self, chance)
            # Two nodes may believe for a moment that they lead; in most worlds, all keepers act.
            always = self.world.seed % 3 != 0
            Keeper(
                engine,
                self.clock,
                is_leader=lambda: always or self.node.raft.is_leader,
                wall_time=self.clock.seconds,
            ).start()

    def _build(self) -> None:
        world, directory = self.world, self.directory
        chance = world.random(f"raft {self.id}.{self.number}")
        settings = RaftSettings(
            node_id=self.id,
            election_ticks=ELECTION_TICKS,
            heartbeat_ticks=2,
            step_down_on_removal=True,
            applied=directory.state.applied_index,
            **world.raft_choices,
        )
        log = Logger(namespace="uring.sim", observer=self.logged)  # type: ignore[arg-type]
        context = Context(
            settings=NodeSettings(
                node_id=self.id,
                address=address(self.id),
                version="sim",
                cluster_version=self.host.cluster_version,
                tick=TICK,
                election=TICK * ELECTION_TICKS,
                request_timeout=2.0,
                log_entries_max=world.log_entries,
                trailing_entries=world.trailing,
                history_entries=world.history_entries,
                quota=world.quota,
                disk_reserve=world.disk_reserve,
            ),
            clock=self.clock,  # type: ignore[arg-type]
            raft=RawNode(settings, directory.log, chance),
            directory=directory,
            disk=SimDisk(self, "log", chance),
            writer=SimDisk(self, "writer", chance),
            background=SimDisk(self, "background", chance),
            reader=SimDisk(self, "reader", chance),
            mesh=self.mesh,
            state_machine=WatchedStateMachine(
                lambda *outcome: world.replicas.outcome(self, *outcome)
            ),
            fail_stop=self.fail_stop,
            log=log,
            facts=lambda: {**FACTS, "wall_time": world.wall_time()},
        )
        self.node = WatchedNode(context, lambda entries: world.replicas.applied(self, entries))
        world.deadlines.watch(self)
        self.node.hub.log = log
