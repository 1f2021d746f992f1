"""An engine without a node behind it: the real machines in memory, answers when told."""

from collections.abc import Callable, Sequence
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred, DeferredLock, fail, maybeDeferred, succeed
from twisted.internet.task import Clock
from twisted.python.failure import Failure

from tests.support.memory_state import MemoryState
from uring.core.auth.permissions import Permission
from uring.core.auth.tokens import Access
from uring.core.engine.callbacks import Check, Done, one_by_one
from uring.core.engine.interface import Position
from uring.core.engine.metrics import Measures
from uring.core.keyspace import idempotency, leases
from uring.core.keyspace.commands import Command, Query
from uring.core.keyspace.entry_encoding import Proposal, encode
from uring.core.keyspace.keys import auth_revision
from uring.core.keyspace.state_machine import RULES, StateMachine
from uring.core.watch import Hub, Sink, Subscription, Watch
from uring.core.watch.recent_changes import History
from uring.errors import Conflict, DiskFull, NotFound, Unavailable, UringError
from uring.raft_node.maintenance import headroom
from uring.raft_node.maintenance.disk_space import grows


def at_once(job: Callable[[], Any], done: Callable[[Any], None]) -> None:
    """Do what a thread would do."""
    try:
        result = job()
    except Exception:
        result = Failure()
    done(result)


class View(MemoryState):
    """A copy of a state."""

    def close(self) -> None:
        """Nothing to let go of."""


def copy_of(state: MemoryState) -> View:
    """Return the state as it is now."""
    return View(dict(state._values), list(state._keys))


@define(eq=False)
class FakeBackup:
    """Hands out ``pieces``; a piece may be an error, None is one that does not come."""

    pieces: list[Any] = field(factory=lambda: [b"head", b"x" * 100_000, b"end"])
    asked: int = 0
    closed: int = 0
    on_abort: Callable[[], None] = lambda: None

    def next(self, done: Callable[[Any], None]) -> None:
        """Hand out the next piece."""
        self.asked += 1
        piece = self.pieces.pop(0) if self.pieces else b""
        if piece is not None:
            done(piece)

    def end(self, problem: UringError) -> None:
        """Hand out ``problem`` from now on."""
        self.pieces = [problem] * 9

    def close(self) -> None:
        """Count."""
        self.closed += 1


@define
class FakeEngine:
    """Fulfils Engine.  ``error`` is what every request gets; ``held`` keeps answers back."""

    state: MemoryState = field(factory=MemoryState)
    state_machine: StateMachine = field(factory=StateMachine)
    clock: Any = field(factory=Clock)
    access: Access = field(factory=Access)
    hub: Hub = field(init=False)
    error: UringError | None = None
    is_full: bool = False
    """Whether commands that store data are refused."""
    headroom_used: float = headroom.ALL
    stopping: bool = False
    holding: bool = False
    held: list[Callable[[], None]] = field(factory=list)
    known: dict[int, str] = field(factory=lambda: {1: "127.0.0.1:8081"})
    joined: dict[int, int] = field(factory=dict)
    leader: int = 1
    silent_elections: int = 1
    """The time since the last contact with a leader, unless the state is current."""
    applied: int = 0
    faults: list[str] = field(factory=list)
    disk_free: float = 1 << 40
    measures: Measures = field(factory=Measures)
    backup: FakeBackup = field(factory=FakeBackup)
    locks: dict[str, DeferredLock] = field(factory=dict)
    followed_queues: dict[tuple[type, bytes], Any] = field(factory=dict)
    _unpublished: list[Any] = field(factory=list, init=False)
    _is_publishing: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.hub = Hub(
            clock=self.clock,
            history=History(1, 0),
            submit=at_once,
            open_view=lambda: copy_of(self.state),
            read=self._read,
        )

    def _read(self, work: Callable[[Any], Any], done: Callable[[Any], None]) -> bool:
        at_once(lambda: work(self.state), done)
        return True

    @property
    def is_remote(self) -> bool:
        return False

    @property
    def is_member(self) -> bool:
        return bool(self.known)

    def position(self) -> Position:
        history = self.hub.history
        return Position(b"c" * 16, 1, 1, history.last, history.floor or 1)

    def is_current(self, elections: int = 1) -> bool:
        return self.access.is_current or self.silent_elections < elections

    def catch_up(self) -> Deferred[None]:
        """Fire at once, or when released."""
        if self.error is not None:
            return fail(self.error)
        caught_up: Deferred[None] = Deferred()
        self._when_released(lambda: caught_up.callback(None))
        return caught_up

    def require(self, permission: Permission) -> None:
        """Allow everything."""

    def submit(
        self,
        commands: Sequence[Command],
        done: Done,
        check: Check | None = None,
        client: object = None,
    ) -> None:
        """Apply at once, or when released."""
        if self.error is not None:
            done([self.error] * len(commands))
        else:
            one_by_one(
                lambda command, each: self._when_released(
                    lambda: self._apply(command, each, check)
                ),
                commands,
                done,
            )

    def _apply(self, commands: Sequence[Command], done: Done, check: Check | None = None) -> None:
        problem = None if check is None else check(commands)[0]
        if self.is_full and any(map(self._lacks_space, commands)):
            problem = DiskFull("the quota is used up")
        if problem is not None:
            done([problem])
            return
        self.applied += 1
        revision = auth_revision(self.state)
        data = encode(Proposal(1, 1, self.applied, self.applied, list(commands), revision, RULES))
        applied = self.state_machine.apply(self.state, self.applied, data)
        assert applied.results is not None
        if applied.auth_changed:
            self.access.load(self.state)
        self._unpublished.append(applied)
        done(applied.results)
        self._publish()

    def _lacks_space(self, command: Command) -> bool:
        is_admitted = self.headroom_used < headroom.admitted_until(command, self.state)
        return grows(command, self.state) and not is_admitted

    def _publish(self) -> None:
        """Notify watches in the order of revisions, also if their sinks submit commands."""
        if not self._is_publishing:
            self._is_publishing = True
            try:
                while self._unpublished:
                    self.hub.publish([self._unpublished.pop(0)])
            finally:
                self._is_publishing = False

    def query(
        self,
        queries: Sequence[Query],
        done: Done,
        stale: bool = False,
        check: Check | None = None,
        is_wanted: Any = None,
    ) -> None:
        """Answer at once, or when released; a stale read even without a leader."""
        if self.error is not None and not stale:
            done([self.error] * len(queries))
        else:
            one_by_one(
                lambda query, each: self._when_released(lambda: self._answer(query, each, check)),
                queries,
                done,
            )

    def _answer(self, queries: Sequence[Query], done: Done, check: Check | None) -> None:
        problem = None if check is None else check(queries)[0]
        done([problem or self.state_machine.query(self.state, queries[0])])

    def _when_released(self, act: Callable[[], None]) -> None:
        if self.holding:
            self.held.append(act)
        else:
            act()

    def release(self) -> None:
        """Give the answers that were kept back."""
        held, self.held = self.held, []
        for act in held:
            act()

    def compute(self, work: Callable[[], Any], is_plan: bool = False) -> Deferred[Any]:
        return maybeDeferred(work)

    def status(self) -> dict[str, Any]:
        members = [
            {"id": node_id, "address": address, "voter": True}
            for node_id, address in sorted(self.known.items())
        ]
        return {
            "id": 1,
            "role": "Leader" if self.known else "NonMember",
            "unavailable": self._unavailable(),
            "ask": [],
            "term": 1,
            "leader": self.leader or None,
            "leader_address": self.known.get(self.leader),
            "first_index": 1,
            "last_index": self.applied,
            "commit_index": self.applied,
            "applied_index": self.applied,
            "revision": self.hub.history.next - 1,
            "oldest_revision": self.hub.history.floor or 1,
            "members": members,
            "cluster": "c" * 32,
            "cluster_name": "Orders <production>",
            "connected": [],
            "connected_clusters": [],
            "cluster_version": 1,
            "cluster_version_supported": 1,
            "cluster_version_waits_for": [],
            "protocol_versions": [1, 1],
            "instance": "",
            "peer_problems": [],
            "fault_codes": ["disk"] if self.faults else [],
            "backup": None,
            "lacks_backup": False,
            "faults": self.faults,
            "reactor_delay_max_ms": 0.0,
            "host": "machine",
            "data_dir": "/var/lib/uring",
            "command": "systemctl start uring.service",
            "version": "0",
        }

    def _unavailable(self) -> str | None:
        if not self.known:
            return "node 1 is not a member of a cluster"
        return None if self.leader else "no leader at the moment; try again"

    def gauges(self) -> dict[str, float]:
        return {"disk_free_bytes": self.disk_free, "waiting_commands": len(self.held)}

    def cluster(self) -> list[dict[str, Any]]:
        about = {"member": True, "voter": True, "connected": True, "instance": "", "age": 0.0}
        return [{"id": 1, "address": "127.0.0.1:8081", "role": "Leader", **about}]

    def warnings(self, last: float) -> dict[str, Any]:
        about = {"level": "warn", "system": "uring.node", "text": "the disk is slow", "count": 2}
        return {"since": 9.0, "warnings": [{"ago": 5.0, **about}] if last >= 5 else []}

    def history(self, last: float) -> dict[str, Any]:
        event = {"ago": 5.0, "kind": "leader", "text": "t", "leader": 1, "was": None, "term": 1}
        events = [event] if last >= 5 else []
        about = {"leader": 1, "members": [{"id": 1, "silent": False, "faults": []}]}
        return {
            "node": 1,
            "since": 9.0,
            "silent_after": 3.0,
            **about,
            "events": events,
        }

    def held_since(self, lease: int, lock: bytes | None) -> tuple[float, bool]:
        return 5.0, lock is not None

    def lease_seconds_left(self, lease: int) -> Deferred[float | None]:
        return succeed(15.5)

    def stamp(self) -> int | None:
        return idempotency.stamp(self.state)

    def is_finished(self, call: Any) -> bool:
        return idempotency.is_finished(self.state, call)

    def peek(self, query: Any) -> Any:
        return self.state_machine.query(self.state, query).items

    def peek_lease(self, lease: int, limit: int) -> list[bytes]:
        return leases.keys_if_several(self.state, lease, limit)

    def follow_members(self, on_change) -> None:
        """The members of this engine never change by themselves."""

    def joins(self) -> dict[int, int]:
        return self.joined

    def members(self) -> dict[int, str]:
        return self.known

    def probe_disk(self) -> Deferred[dict[str, Any]]:
        if self.error is not None:
            return fail(self.error)
        return succeed({"writes_ms": [0.5]})

    def begin_backup(self, stale: bool = False) -> FakeBackup:
        if self.error is not None:
            raise self.error
        return self.backup

    def add_member(
        self, node_id: int, address: str | None, as_learner: bool = False, call: Any = None
    ) -> Deferred[None]:
        if self.error is not None:
            return fail(self.error)
        if node_id not in self.known:
            if address is None:
                return fail(Conflict("the address is not known"))
            if self._is_late(call):
                return fail(Conflict("an earlier attempt was answered"))
            self.known[node_id] = address
        return succeed(None)

    def remove_member(self, node_id: int, force: bool = False, call: Any = None) -> Deferred[None]:
        if self.error is not None:
            return fail(self.error)
        if node_id not in self.known:
            return fail(NotFound(f"node {node_id} is not a member of this cluster"))
        if len(self.known) == 1 and not force:
            return fail(Conflict("the only voter of a cluster cannot be removed"))
        if self._is_late(call):
            return fail(Conflict("an earlier attempt was answered"))
        del self.known[node_id]
        return succeed(None)

    def transfer_leadership(self, node_id: int, call: Any = None) -> Deferred[None]:
        if self.error is not None:
            return fail(self.error)
        if node_id not in self.known:
            return fail(NotFound(f"node {node_id} is not a voter of this cluster"))
        if node_id != self.leader and self._is_late(call):
            return fail(Conflict("an earlier attempt was answered"))
        self.leader = node_id
        return succeed(None)

    def _is_late(self, call: Any) -> bool:
        return call is not None and self.is_finished(call)

    def watch(self, watch: Watch, sink: Sink) -> Subscription:
        if self.stopping or not self.access.is_current:
            raise Unavailable("the node is stopping")
        return self.hub.subscribe(watch, sink)
