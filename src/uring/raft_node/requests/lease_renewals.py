"""Lease renewals that bypass the Raft log.

A new leader gives each lease its full TTL again, so only the current leader needs to know about a
renewal.  Each node sends its clients' renewals to the leader in batches, called rounds.  The leader
first confirms that it is still the leader, as it does for a linearizable read.  The confirmation
guarantees that any later leader is elected after the client's request.  It also guarantees that
this leader has applied every lease revocation and expiry that earlier leaders appended.

The leader accepts a renewal only if the lease is alive and its expiry has not been proposed.  Any
other renewal is proposed through the log, where the state machine decides.  Renewals also use the
log below cluster version 4, if the access tokens or the leader change while they are in flight, and
if the leader does not reply.
"""

import math
from collections.abc import Sequence
from itertools import islice

from attrs import define, field
from msgspec import Struct

from uring.core.engine.callbacks import Check, Done, call_back
from uring.core.keyspace.commands import KeepAlive, Lease
from uring.core.keyspace.leases import ID_END
from uring.raft_node.context import Context
from uring.raft_node.maintenance.lease_expiry import LeaseExpiry
from uring.raft_node.peers.messages import RenewalReply, RenewalRequest
from uring.raft_node.requests.availability import Availability
from uring.raft_node.requests.command_batches import CommandBatches

UNDELAYED_ROUNDS_MAX = 1024


class _Request(Struct):
    """The arguments of a call to :meth:`Renewals.add`, and the time of that call."""

    commands: Sequence[KeepAlive]
    done: Done
    check: Check | None
    client: object
    arrived: float


@define
class Pacing:
    """Decides whether to delay lease renewals until the next tick, to batch them with later ones.

    Batching saves work when there are many clients, because each round (a batch sent to the leader)
    has a fixed cost.  But a program that renews its leases one after another sends nothing while it
    waits, so a delay only slows it down.  Delays therefore back off exponentially: whenever a delay
    collects no further renewals, twice as many rounds as before are sent without delay.
    """

    tick: float
    _sent_at: float = field(default=-math.inf, init=False)
    _undelayed: int = field(default=0, init=False)
    _back_off: int = field(default=1, init=False)

    def must_wait(self, now: float) -> bool:
        return not self._undelayed and now - self._sent_at < self.tick

    def sent_at_once(self, now: float) -> None:
        self._sent_at = now
        self._undelayed = max(0, self._undelayed - 1)

    def is_fleet(self, spread: float) -> bool:
        """Return whether a round's renewals probably come from many separate clients.

        That is assumed if they did not arrive in one burst.  ``spread`` is the number of seconds
        between the first and the last arrival.
        """
        return spread >= self.tick / 4

    def sent_with_tick(self, now: float, spread: float) -> None:
        """Record a delayed round, whose renewals arrived over ``spread`` seconds."""
        self._sent_at = now
        if self.is_fleet(spread):
            self._back_off = 1
        else:
            self._undelayed = self._back_off
            self._back_off = min(2 * self._back_off, UNDELAYED_ROUNDS_MAX)


@define(eq=False)
class Renewals:
    context: Context
    availability: Availability
    expiry: LeaseExpiry
    command_batches: CommandBatches
    pacing: Pacing
    waiting: int = field(default=0, init=False)
    _queue: list[_Request] = field(factory=list, init=False)
    _is_due: bool = field(default=False, init=False)
    """Whether to send the queued renewals in this reactor iteration, not at the next tick."""
    _rounds: dict[bytes, list[_Request]] = field(factory=dict, init=False)
    """The batches of renewals (rounds) that await the leader's reply, by ID, oldest first."""
    _count: int = field(default=0, init=False)
    _gathered: list[RenewalRequest] = field(factory=list, init=False)
    """On the leader: requests that are held until the next tick, so that one check of its
    leadership covers them all."""

    # -- for the clients of this node ------------------------------------------------------------

    def add(
        self, commands: Sequence[KeepAlive], done: Done, check: Check | None, client: object
    ) -> None:
        """Renew leases.  The arguments are the same as for ``Engine.submit``."""
        request = _Request(commands, done, check, client, self.context.clock.seconds())
        has_room = self.waiting + len(commands) <= self.context.settings.waiting_commands
        if not (has_room and all(0 < each.lease < ID_END for each in commands)):
            self._propose(request)
            return
        self.waiting += len(commands)
        if not self._queue and not self.pacing.must_wait(request.arrived):
            self._is_due = True
            self.context.schedule_turn()
        self._queue.append(request)

    def send_if_due(self) -> None:
        if self._is_due:
            self.pacing.sent_at_once(self.context.clock.seconds())
            self._send(can_wait=False)

    def tick(self, now: float) -> None:
        oldest = next(iter(self._rounds.values()), None)
        if oldest and now - oldest[0].arrived >= self.context.settings.election:
            self.propose_all()
        elif self._queue and not self._is_due:
            spread = self._queue[-1].arrived - self._queue[0].arrived
            self.pacing.sent_with_tick(now, spread)
            self._send(can_wait=self.pacing.is_fleet(spread))
        gathered, self._gathered = self._gathered, []
        for request in gathered:
            self._confirm(request)

    def _send(self, can_wait: bool) -> None:
        context = self.context
        leader = self.context.raft.leader_id
        self._count += 1
        name = b"%d.%d" % (self.command_batches.incarnation, self._count)
        self._rounds[name] = self._queue
        self._queue = []
        self._is_due = False
        request = RenewalRequest(
            to=leader,
            from_=context.id,
            round=name,
            tokens=self.command_batches.tokens,
            leases=tuple([each.lease for one in self._rounds[name] for each in one.commands]),
            can_wait=can_wait,
        )
        if context.raft.is_leader:
            self.on_request(request)
        elif not (leader and context.mesh.send(leader, [request])):
            self.propose_all()

    def on_reply(self, reply: RenewalReply) -> None:
        requests = self._rounds.pop(reply.round, ())
        lengths = iter(reply.ttls_ms)
        for request in requests:
            self.waiting -= len(request.commands)
            pairs = zip(request.commands, islice(lengths, len(request.commands)), strict=False)
            renewed = [Lease(each.lease, ttl_ms, True) for each, ttl_ms in pairs if ttl_ms]
            if len(renewed) == len(request.commands):
                call_back(request.done, renewed)
            else:
                self._propose(request)

    def propose_all(self) -> None:
        """Fall back to the Raft log for all renewals that are queued or in flight."""
        rounds = [*self._rounds.values(), self._queue]
        self._rounds = {}
        self._queue = []
        self._is_due = False
        for requests in rounds:
            for request in requests:
                self.waiting -= len(request.commands)
                self._propose(request)

    def _propose(self, request: _Request) -> None:
        self.command_batches.add(request.commands, request.done, request.check, request.client)
        self.context.schedule_turn()

    # -- as the leader ---------------------------------------------------------------------------

    def on_request(self, request: RenewalRequest) -> None:
        if request.can_wait:
            self._gathered.append(request)
        else:
            self._confirm(request)

    def _confirm(self, request: RenewalRequest) -> None:
        if not self.context.raft.is_leader:
            self._reply(request, ())
        elif not self.availability.refuses(request):
            self.availability.catch_up().addCallbacks(
                self._renew,
                lambda failure: self._reply(request, ()),
                callbackArgs=(request, self.context.raft.term),
            )

    def _renew(self, caught_up: None, request: RenewalRequest, term: int) -> None:
        # Renew only if this node is still the leader of ``term``.  catch_up() can also succeed on a
        # deposed leader, with a read index from the new leader.
        raft = self.context.raft
        if raft.is_leader and raft.term == term and request.tokens == self.command_batches.tokens:
            self._reply(request, tuple([self.expiry.renew(each, term) for each in request.leases]))
        else:
            self._reply(request, ())

    def _reply(self, request: RenewalRequest, ttls_ms: tuple[int, ...]) -> None:
        own = self.context.id
        reply = RenewalReply(to=request.from_, from_=own, round=request.round, ttls_ms=ttls_ms)
        if reply.to == own:
            self.on_reply(reply)
        else:
            self.context.mesh.send(reply.to, [reply])
