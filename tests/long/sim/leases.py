"""Clients that hold leases: granted, hung a key on, renewed for a while, and left to end."""

from collections.abc import Callable, Sequence
from itertools import repeat
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from attrs import define, field

from tests.long.sim.clock import TURN_SECONDS
from tests.long.sim.process import TICK
from tests.support.commands import put, single
from uring.core.keyspace import leases
from uring.core.keyspace.commands import (
    Command,
    Expire,
    Grant,
    KeepAlive,
    Lease,
    PutResult,
    Refused,
    Revoke,
)
from uring.core.keyspace.records import CLIENT, KeyValue
from uring.errors import UringError
from uring.raft_node.requests import command_batches

if TYPE_CHECKING:
    from tests.long.sim.process import Life
    from tests.long.sim.world import World

PATIENCE = 2.5
ONE_STEP = 2 * TICK
"""The most that a leader may count of a time during which it was suspended."""


class Deadlines:
    """No lease ends before its time is over, by the clock of the leader that says so."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.rates: dict[int, float] = {}
        """Lease -> the rate of the fastest clock by which somebody has said that it is over."""
        self._promised: dict[int, tuple[float, float]] = {}
        """Lease -> when its last confirmed renewal was asked for, and its length."""
        self._expired: dict[int, float] = {}
        """Lease -> when the first node has applied its expiry."""

    def renew(self, life: Life, lease: int, done: Callable[[Any], None] = lambda result: None):
        """Ask a node for a renewal.  If it is confirmed, the lease must last for its whole time."""
        asked = self.world.now

        def answered(result: Any) -> None:
            if type(result) is Lease and result.alive:
                promise = asked, result.ttl_ms / 1000
                self._promised[lease] = max(promise, self._promised.get(lease, promise))
                # A Deferred of the node would swallow the violation.
                self.world.schedule(0.0, "", lambda: self._check_promise(lease))
            done(result)

        submit = life.node.engine.submit
        life.later(0.001, "", lambda: submit([KeepAlive(lease)], single(answered)))

    def applied(self, commands: Sequence[Command], results: Sequence[Any]) -> None:
        for command, result in zip(commands, results, strict=False):
            # A lease that was revoked, and ends in parts, has no length any more.
            if isinstance(command, Expire) and result.ttl_ms and not result.alive:
                self._expired.setdefault(command.lease, self.world.now)
                self._check_promise(command.lease)

    def _check_promise(self, lease: int) -> None:
        if lease in self._promised and lease in self._expired:
            asked, seconds = self._promised[lease]
            passed = self._expired[lease] - asked
            if passed * self.rates[lease] < seconds - 1e-6:
                self.world.properties.violated(
                    f"lease {lease} of {seconds:.3f} s has expired {passed:.3f} s after a renewal"
                    " was asked for that was confirmed"
                )

    def watch(self, life: Life) -> None:
        """See which leases a node renews without the log, and which it takes for ended."""
        submit = life.node.leases.submit

        def renew(lease: int, term: int) -> int:
            if ttl_ms := life.node.leases.renew(lease, term):
                renewals = leases.load(life.directory.state, lease).renewals
                life.renewed[lease, renewals] = self.world.now
            return ttl_ms

        def expire(commands: Sequence[Expire], done: Callable[[Any], None]) -> None:
            for command in commands:
                self._check(life, command)
            submit(commands, done)

        life.node.leases.submit = expire
        life.node.renewals.expiry = SimpleNamespace(renew=renew)

    def _check(self, life: Life, command: Expire) -> None:
        lease = leases.load(life.directory.state, command.lease)
        if not lease.alive or lease.renewals != command.renewals:
            return  # nothing will come of it
        now, since = self.world.now, life.renewed.get((lease.id, lease.renewals), life.began)
        passed = now - since
        for begin, end in life.pauses:
            stood_still = max(0.0, min(end, now) - max(begin, since))
            passed -= max(0.0, stood_still - ONE_STEP / life.rate)
        if passed * life.rate < lease.ttl_ms / 1000 - 1e-6:
            self.world.properties.violated(
                f"lease {lease.id} of {lease.ttl_ms} ms ends {passed * life.rate:.4f} s after node"
                f" {life.id} has applied or confirmed its last renewal"
            )
        self.rates[lease.id] = max(life.rate, self.rates.get(lease.id, 0.0))


@define(eq=False)
class Holder:
    """One lease after the other; what must never happen is that one ends while it is renewed.

    From the moment at which the last renewal that was answered had been asked for, a lease has its
    whole time, whoever leads meanwhile.
    """

    world: World
    id: int
    random: Any = field(init=False)
    _lease: int = field(default=0, init=False)
    _seconds: float = field(default=0.0, init=False)
    _since: float = field(default=0.0, init=False)
    """When the last grant or renewal was asked for that was answered."""
    _renewals: int = field(default=0, init=False)
    """How many are left before this lease is left to end."""
    _call: int = field(default=0, init=False)
    """The call under way; answers to others come too late."""
    _over: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self.random = self.world.random(f"holder {self.id}")

    def begin(self) -> None:
        self._later(self.random.random())

    def finish(self) -> None:
        """Renew nothing any more: all leases end by themselves."""
        self._over = True

    def _later(self, seconds: float) -> None:
        call = self._call

        def act() -> None:
            if call == self._call and not self._over:
                self._act()

        self.world.schedule(seconds, "", act)

    def _act(self) -> None:
        if not self._lease:
            self._seconds = self.random.uniform(1.0, 2.0)
            self._renewals = self.random.randrange(8)
            self._ask(Grant(int(1000 * self._seconds)), self._granted)
        elif not self._renewals:
            self._give_up(is_revoked=self.random.random() < 0.4)
        else:
            self._renewals -= 1
            leader = self.world.leader()
            if leader is not None and self.random.random() < 0.3:
                self._renewals = 0
                self._renew_during_pause(leader)
            else:
                self._ask(KeepAlive(self._lease), self._renewed)

    def _renew_during_pause(self, leader: Life) -> None:
        """Let the leader stand still while the others confirm the last renewal.

        It reads their answers before its next tick, so its lease clock is as far behind as it gets.
        """

        def pause() -> None:
            if leader.node.reads._queue:  # the heartbeats for the renewal are not sent yet
                leader.later(TURN_SECONDS / 2, "", pause)
            else:
                leader.pause(self.random.uniform(ONE_STEP, 0.3))
                leader.timers_last = True

        self._ask(KeepAlive(self._lease), self._renewed, leader.id)
        leader.later(0.001 + TURN_SECONDS, "", pause)  # after the request and its turn

    def _give_up(self, is_revoked: bool) -> None:
        if is_revoked:
            self._revoke(self._lease)
        self._lease = 0
        self._call += 1  # a late answer is ignored
        self._later(self.random.uniform(0.0, 0.5 if is_revoked else 2.0))

    def _ask(self, command: Command, then: Callable[[Lease, float], None], node: int = 0) -> None:
        """Ask ``node``, or any; without an answer, ask again, or another one, some time later."""
        self._call += 1
        call, asked = self._call, self.world.now
        life = self.world.hosts[node or self.random.choice(self.world.nodes())].life
        if life is None or life.node is None:
            self._later(0.1)
            return

        def done(result: Any) -> None:
            if call == self._call:
                self._call += 1
                if type(result) is Lease:
                    then(result, asked)
                # Often so late that the lease is just about to end, or has ended.
                share = self.random.choice((0.05, 0.5, 0.85, 0.85)) + self.random.uniform(0.0, 0.2)
                self._later(self._seconds * share)

        if type(command) is KeepAlive:
            self.world.deadlines.renew(life, command.lease, done)
        else:
            life.later(0.001, "", lambda: life.node.engine.submit([command], single(done)))
        self._later(PATIENCE)

    def _granted(self, lease: Lease, asked: float) -> None:
        self._lease, self._since = lease.id, asked
        self.world.faults.counts["leases granted"] += 1
        life = self.world.hosts[self.random.choice(self.world.nodes())].life
        if life is not None and life.node is not None:
            life.later(0.001, "", lambda: self._attach(life, lease.id))

    def _attach(self, life: Life, lease: int) -> None:
        """Store keys twice in one request, which a small budget divides among several entries."""
        keys = [f"held {lease} {number}" for number in range(self.random.choice((1, 4)))] * 2
        values = [f"{key} {place}".ljust(700, ".") for place, key in enumerate(keys)]

        def done(results: Sequence[Any]) -> None:
            revisions = [each.revision for each in results if type(each) is PutResult]
            for value, result in zip(values, results, strict=True):
                if type(result) is Refused or (isinstance(result, UringError) and result.definite):
                    self.world.replicas.refused(value)
                elif type(result) is PutResult and result.previous:
                    self._check_once(result.previous)
            # A request that is too long for one batch is divided, and batches can be reordered.
            if (
                revisions != sorted(set(revisions))
                and len(keys) <= command_batches.BATCH_COMMANDS_MAX
            ):
                self.world.properties.violated(f"one request was applied at {revisions}")
            if lease == self._lease and len(keys) > 2 and self.random.random() < 0.6:
                self._give_up(is_revoked=True)  # with small limits, it ends in parts

        def check_unanswered() -> None:
            name = CLIENT + keys[0].encode()
            if (record := life.directory.state.get(name)) and KeyValue(name, record).version > 2:
                self.world.properties.violated(f"a put of {keys[0]!r} was applied twice")

        life.node.engine.submit(list(map(put, keys, values, repeat(lease))), done)
        life.later(0.3, "", check_unanswered)

    def _check_once(self, previous: KeyValue) -> None:
        if previous.version > 1:
            self.world.properties.violated(f"a put of {previous.key!r} was applied twice")

    def _revoke(self, lease: int) -> None:
        life = self.world.hosts[self.random.choice(self.world.nodes())].life
        if life is None or life.node is None:
            return

        def done(result: Any) -> None:
            if type(result) is not Lease or not result.ttl_ms:
                return
            self.world.faults.counts["leases revoked" + " in parts" * result.is_ending] += 1
            if left := leases.keys_of(life.directory.state, lease):
                self.world.properties.violated(f"lease {lease} is revoked, and still has {left}")

        life.later(0.001, "", lambda: life.node.engine.submit([Revoke(lease)], single(done)))

    def _renewed(self, lease: Lease, asked: float) -> None:
        if lease.alive:
            self._since = asked
            self.world.faults.counts["leases renewed"] += 1
            return
        passed = self.world.now - self._since
        if passed < self._seconds / self.world.deadlines.rates.get(self._lease, 0.01):
            self.world.properties.violated(
                f"lease {self._lease} of {self._seconds:.3f} s has ended {passed:.3f} s after it"
                " was renewed"
            )
        self.world.faults.counts["leases ended"] += 1
        self._lease = 0
