"""The scheduler: every node, message, write and client of one run, in one order, from one seed."""

import heapq
import traceback
from collections import Counter, deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from attrs import frozen

from tests.long.sim.callers import SUBJECTS, Caller, effects_of
from tests.long.sim.clients import Client
from tests.long.sim.clock import TIMER, TURN_SECONDS
from tests.long.sim.effects import Effects
from tests.long.sim.etcd_locks import EtcdContender
from tests.long.sim.faults import Faults
from tests.long.sim.final_checks import FinalChecks
from tests.long.sim.leases import Deadlines, Holder
from tests.long.sim.limits import small_limits
from tests.long.sim.linearizable import Operation
from tests.long.sim.locks import MIXTURES, Contender, LockHistory
from tests.long.sim.migrations import KIND as MIGRATION
from tests.long.sim.migrations import Migrations
from tests.long.sim.network import Network
from tests.long.sim.operators import Operators
from tests.long.sim.partitions import PartitionWork, PartitionWorker
from tests.long.sim.process import Host, Life, address
from tests.long.sim.properties import Properties, Violation
from tests.long.sim.remote_workers import remote_workers
from tests.long.sim.replicas import Replicas
from tests.long.sim.rest_callers import RestCaller, paged_effects_of
from tests.long.sim.ring import Balancer
from tests.long.sim.script_runner import ScriptRunner
from tests.long.sim.scripts import SCRIPTS
from tests.long.sim.sockets import LateCopies
from tests.long.sim.stores import Crashed, Files, open_files, simulated_files
from tests.long.sim.tokens import Registrar, first_tokens
from tests.long.sim.versions import Upgrade
from tests.long.sim.watchers import Watcher
from uring.core.keyspace.changes import Change
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.raft.encoding import seal
from uring.raft_node.raft.membership import encode_conf_change
from uring.raft_node.raft.types import (
    ConfChange,
    ConfChangeKind,
    ConfChangeSingle,
    Entry,
    EntryKind,
    HardState,
)
from uring.raft_node.store.pending import PENDING_BYTES
from uring.raft_node.store.state_cache import CACHE_BYTES
from uring.request_handlers.websocket.work import reports

SPARES = 2
EPOCH = 1_800_000_000.0
"""The Unix time at which each run begins."""
Event = tuple[float, int, Life | None, str, Callable[[], None]]


@frozen(kw_only=True)
class Options:
    """The options of a run, beside its seed."""

    layer: str = "nodes"
    """The subject of the run: the "nodes", or a layer on top of them; see ``runs.LAYERS``."""
    nodes: int = 0
    """Voters at the start; 0 lets the seed choose 3 or 5."""
    seconds: float = 12.0
    """Simulated time with faults."""
    without: frozenset[str] = frozenset()
    """Kinds of faults that are switched off."""
    amount: float = 1.0
    """Multiplies how often faults come."""
    quota: bool = False
    """Whether every seed of the job layer has a quota, instead of a few."""
    trace: bool = False


@frozen(kw_only=True)
class Outcome:
    """How one run ended; ``problem`` is empty if nothing was wrong."""

    seed: int
    nodes: int
    problem: str
    steps: int
    seconds: float
    """Simulated."""
    faults: Counter[str]
    operations: Counter[str]
    watches: Counter[str]
    trace: list[str]


class World:
    """One run."""

    spares = SPARES
    quota = 0
    disk_reserve = 0
    journal_sizes = (1 << 16, 1 << 18, 1 << 20)
    has_key_users = True
    """Whether the clients that examine the nodes themselves take part."""

    def __init__(self, seed: int, options: Options) -> None:
        self.seed, self.options = seed, options
        self.now = 0.0
        self.steps = 0
        self.trace: deque[str] = deque(maxlen=None if options.trace else 60)
        self.problem = ""
        self._events: list[Event] = []
        self._count = 0
        choices = self.random("world")
        self.scripts = ScriptRunner(self, SCRIPTS)
        self.scripts.is_open &= self.has_key_users
        # Most scripts of members need five.
        self.size = options.nodes or choices.choice(
            (3, 5, 5) if self.scripts.is_open else (3, 3, 5)
        )
        self.log_entries = choices.choice((5, 20, 60, 10_000))
        self.trailing = choices.choice((0, 3, 20))
        self.raft_choices: dict[str, Any] = {
            "max_append_bytes": choices.choice((0, 200, 1 << 20)),
            "max_inflight_messages": choices.choice((1, 4, 256)),
            "max_committed_bytes_per_ready": choices.choice((1, 300, 4 << 20)),
            "max_uncommitted_bytes": choices.choice((400, 64 << 20, 64 << 20)),
        }
        self.cluster = choices.randbytes(16)
        self.history: list[Operation] = []
        if self.scripts.is_open:
            # One entry in a message, several messages ahead, and a log that keeps them all.
            self.raft_choices |= {"max_append_bytes": 0, "max_inflight_messages": 256}
            self.log_entries = self.trailing = 10_000
        self.properties = Properties(self)
        self.replicas = Replicas(self)
        self.deadlines = Deadlines(self)
        self.network = Network(self, self.random("network"))
        self.upgrade = Upgrade(self)
        self.upgrade.is_mixed &= self.has_key_users
        self.upgrade.has_old_data &= self.has_key_users
        self._choose_calls(self.random("calls"))
        self.late_copies = LateCopies(self)
        self.effects = Effects(self)
        ids = range(1, self.size + self.spares + 1)
        sizes = (1 << 24,) if self.scripts.is_open else self.journal_sizes
        size = self.random("journal").choice(sizes)
        # A follower writes all that is in flight as one record, so real nodes send far less than
        # fits into a journal.
        self.raft_choices["max_inflight_bytes"] = size // 4
        self.raft_choices["max_append_bytes"] = min(
            self.raft_choices["max_append_bytes"], size // 4
        )
        self.hosts = {i: Host(i, Files(self.random(f"files {i}"), size)) for i in ids}
        holders = self.random("holders")
        self.holders = [Holder(self, i) for i in range(self._few(holders, 0, 0, 0, 2))]
        contenders = self.random("contenders")
        count = contenders.choice((2, 4)) if self._has_contenders else 0
        mixtures = self.random("mixtures")
        self.shares_lock = bool(count) and mixtures.random() < 0.5
        mixture = mixtures.choice(MIXTURES) if self.shares_lock else ({},)
        count += 2 * self.shares_lock
        self.contenders: list[Any] = [Contender(self, i, mixture) for i in range(count)]
        if count and contenders.random() < 0.7:
            self.contenders.append(EtcdContender(self, count))
        self.faults = Faults(self)
        self.operators = Operators(self)
        self.lock_history = LockHistory(self)
        self.callers = [Caller(self, subject) for subject in self.subjects]
        if self.subjects and not self.remembered_calls:  # without a stamp, a key must be remembered
            self.callers.append(RestCaller(self))
        sharing = self.random("partitions")
        count = self._few(sharing, 2, 3, 4) if sharing.random() < 0.2 else 0
        self.partition_workers = [PartitionWorker(self, i) for i in range(count)]
        self.has_keepers = bool(count)
        self.partition_work = PartitionWork(self)
        self.remote_workers = remote_workers(self) if count else []
        is_wanted = bool(count) and MIGRATION not in options.without
        self.migrations = Migrations(self) if is_wanted else None
        self.remotes: list[Any] = []
        """The processes of the migrations."""
        self.entrance: Host | None = None
        """The host to which all addresses lead, once a migration has replaced the cluster."""
        self.balancers = [Balancer(self)] if holders.random() < 0.25 * self.has_key_users else []
        self.registrars = [Registrar(self)] if self._has_registrar else []
        self.clients = [Client(self, i) for i in range(self._few(choices, 2, 3, 5))]
        self.history_entries = choices.choice((8, 40, 100_000))
        self.cache_bytes = self.random("cache").choice((1, 2000, CACHE_BYTES))
        self.gather_bytes = self.random("gather").choice((1, 1000, 10_000, PENDING_BYTES))
        self.watchers = [Watcher(self, i) for i in range(self._few(choices, 1, 2, 3))]

    def _few(self, random: Random, *counts: int) -> int:
        """Choose how many users of one kind there are."""
        return random.choice(counts) if self.has_key_users else 0

    def _choose_calls(self, random: Random) -> None:
        """Choose the subjects of callers, and what their calls depend on."""
        self._has_registrar = self.random("registrars").random() < 0.5 * self.has_key_users
        has_callers = random.random() < 0.4 * self.has_key_users
        self._has_contenders = random.random() < 0.25 * self.has_key_users
        # The first token of a registrar would lock out programs that have none.
        is_closed = self._has_registrar or random.random() < 0.5
        self.has_tokens = is_closed and (has_callers or self._has_contenders)
        """Whether the cluster begins with the tokens of :mod:`tests.long.sim.tokens`."""
        impossible = {"members": self.scripts.is_open, "tokens": not self.has_tokens}
        possible = [each for each in SUBJECTS if not impossible.get(each)]
        self.subjects = random.sample(possible, 3) if has_callers else []
        self.remembered_calls = random.choice((0, 2, 10)) if has_callers else 0
        """A small limit of the idempotency keys that the cluster remembers, or 0."""

    def random(self, name: str) -> Random:
        """Return a source of chance of its own: what one part does changes no other's."""
        return Random(f"{self.seed}/{name}")

    def note(self, life: Life | None, text: str) -> None:
        """Put a line into the trace."""
        who = f"node {life.id}.{life.number}" if life is not None else "world"
        self.trace.append(f"{self.now:9.4f} {who:9} {text}")

    def nodes(self) -> list[int]:
        """Return the machines on which a process is to run."""
        return [host.id for host in self.hosts.values() if host.is_on]

    def lives(self) -> list[Life]:
        """Return the processes whose nodes have started."""
        lives = [host.life for host in self.hosts.values()]
        return [life for life in lives if life is not None and life.node is not None]

    def leader(self) -> Life | None:
        """Return who leads the newest term."""
        leaders = [life for life in self.lives() if life.node.raft.is_leader]
        return max(leaders, key=lambda life: life.node.raft.term) if leaders else None

    def programs(self) -> list[Any]:
        """Return the users that run in processes of their own."""
        return [*self.contenders, *self.callers, *self.partition_workers, *self.remote_workers]

    def applied(self, changes: Sequence[Change]) -> None:
        """Check the changes of a revision, which the first node has just applied."""
        self.lock_history.apply(changes)
        for effect in (*effects_of(changes), *paged_effects_of(changes)):
            self.effects.happened(effect)

    def users(self) -> list[Any]:
        """Return everybody who uses the cluster."""
        return [
            *self.clients,
            *self.holders,
            *self.programs(),
            *self.balancers,
            *self.registrars,
            *self.watchers,
        ]

    def wall_time(self) -> float:
        """Return the true Unix time."""
        return EPOCH + self.now

    # -- time ------------------------------------------------------------------------------------

    def schedule(
        self, seconds: float, what: str, work: Callable[[], None], life: Life | None = None
    ) -> None:
        """Do ``work`` in so many seconds, in ``life`` or outside of all."""
        self._count += 1
        heapq.heappush(self._events, (self.now + seconds, self._count, life, what, work))

    def step(self) -> None:
        """Let the next thing happen and look at what it did."""
        at, count, life, what, work = heapq.heappop(self._events)
        self.now = at
        if life is None:
            self.steps += 1
            work()
            return
        if not life.alive:
            return
        if life.paused_until > at:
            # Messages that have arrived meanwhile may be read before the timers, or after them.
            until = life.paused_until + (life.timers_last and what is TIMER) * TURN_SECONDS
            heapq.heappush(self._events, (until, count, life, what, work))
            return
        self.steps += 1
        if what and what is not TIMER and self.options.trace:
            self.note(life, what)
        self.inside(life, work)
        self.scripts.look()

    def run_until(self, moment: float) -> None:
        """Let everything happen up to ``moment``."""
        while self.now < moment:
            self.step()

    def inside(self, life: Life, work: Callable[[], None]) -> None:
        """Run ``work`` as a part of ``life``, which may end there."""
        try:
            work()
        except Crashed:
            self.end(life, "in the middle of its work", power=self.faults.coin())
            return
        if life.stopped:
            self.properties.stopped(life)
            self.end(life, life.stopped, power=False)
        elif life.node is not None and not life.directory.failed:
            # A store that has failed shows nothing any more; its process ends with the report.
            self.properties.look(life)

    # -- processes -------------------------------------------------------------------------------

    def begin(self, host: Host) -> None:
        """Start a process on ``host``, if there is none and there is to be one."""
        if host.life is not None or not host.is_on:
            return
        host.lives += 1
        host.files.begin()
        rate = self.random(f"rate {host.id}.{host.lives}").uniform(0.95, 1.05)
        life = host.life = Life(self, host, host.lives, rate)
        self.inside(life, life.start)

    def turn_on(self, node: int) -> None:
        """Let a process run on a machine from now on."""
        host = self.hosts[node]
        if not host.is_on:
            host.is_on = True
            self.begin(host)

    def turn_off(self, node: int) -> None:
        """End the process on a machine, and start no other."""
        host = self.hosts[node]
        host.is_on = False
        if host.life is not None:
            self.end(host.life, "it is turned off", power=False)

    def end(self, life: Life, why: str, power: bool) -> None:
        """End a process; ``power`` takes what the disk was not told to sync."""
        if not life.alive:
            return
        life.alive = False
        host = life.host
        if host.life is life:
            host.life = None
        lost = host.files.lose_power() if power else 0
        self.note(life, f"ends: {why}{f'; {lost} writes were not synced' if lost else ''}")
        self.network.ended(life, power)
        for client in self.clients:
            client.lost(life)
        for watcher in self.watchers:
            watcher.lost(life)
        for program in self.programs():
            program.lost(life)
        for remote in self.remotes:
            remote.lost(life)
        self.faults.ended(host)

    # -- the run ---------------------------------------------------------------------------------

    @contextmanager
    def simulated(self) -> Iterator[None]:
        """Replace everything that the seed must determine."""
        secrets = self.random("secrets")
        with (
            simulated_files(self.random("os")),
            self._environment(),
            # Clients choose the IDs of leases and their idempotency keys, and nodes the tokens.
            patch("os.urandom", secrets.randbytes),
            patch("random._urandom", secrets.randbytes),
            patch.object(reports, "time", SimpleNamespace(time=lambda: self.now)),
        ):
            yield

    def run(self) -> Outcome:
        """Run to the end, or to the first problem."""
        with self.simulated():
            try:
                self._form()
                self._live()
                self._finish()
            except Violation as violation:
                self.problem = str(violation)
                self.note(None, f"VIOLATION: {violation}")
            except Exception:
                # A run of many seeds must report which of them has raised this.
                self.problem = traceback.format_exc()
        return Outcome(
            seed=self.seed,
            nodes=self.size,
            problem=self.problem,
            steps=self.steps,
            seconds=self.now,
            faults=self.faults.counts,
            operations=Counter(
                f"{each.kind} {'answered' if each.known else 'unknown'}" for each in self.history
            ),
            watches=sum((watcher.counts for watcher in self.watchers), Counter()),
            trace=list(self.trace),
        )

    def _environment(self) -> AbstractContextManager[object]:
        return small_limits(self.random("limits"), self.remembered_calls)

    def _finish(self) -> None:
        FinalChecks(self).run()
        if self.migrations is not None:
            self.migrations.run()

    def bootstrap(self, disks: dict[int, Files], version: int, *batches: bytes) -> list[Entry]:
        """Write and return the first entries of a cluster: its members, and then ``batches``."""
        directories = {node: open_files(files, node) for node, files in disks.items()}
        entries = []
        for node, directory in directories.items():
            member = MemberRecord(address(node), directory.identity.instance_id)
            change = ConfChange(
                changes=(ConfChangeSingle(ConfChangeKind.ADD_NODE, node),),
                context=encode_member(node, member, version),
            )
            entries.append(seal(1, node, EntryKind.CONF_CHANGE_V2, encode_conf_change(change)))
        for data in batches:
            entries.append(seal(1, len(entries) + 1, EntryKind.NORMAL, data))
        for directory in directories.values():
            batch = directory.log.prepare(HardState(term=1, commit=len(entries)), entries)
            batch.write()
            batch.done()
            directory.set_cluster_id(self.cluster)
        return entries

    def _form(self) -> None:
        """Begin with a cluster."""
        disks = {node: self.hosts[node].files for node in range(1, self.size + 1)}
        version = self.upgrade.first_versions(self.hosts, self.size)
        batches = [first_tokens(version)] if self.has_tokens else []
        self.properties.formed(self.bootstrap(disks, version, *batches))
        self.replicas.formed(self.size)
        for host in self.hosts.values():
            host.is_on = host.id <= self.size
            self.begin(host)

    def _live(self) -> None:
        self.faults.begin()
        self.scripts.begin()
        self.upgrade.begin()
        self.network.begin()
        for user in self.users():
            user.begin()
        self._intervene()
        self.run_until(self.options.seconds)

    def _intervene(self) -> None:
        """Act from outside while the faults last.  This may advance the time."""
