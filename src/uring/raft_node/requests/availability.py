"""Decides whether this node may serve clients: it must be a member, and be up to date.

To check that it is up to date, a node requests a read index from the leader several times per
election timeout, and applies the log up to that index.  If this has not succeeded for a whole
election timeout, for example because the process was suspended, the node's state may be stale.  The
node then serves nothing from its state until it has caught up, because a stale state could still
accept a revoked token.

If no leader confirms a read index for an election timeout, the other members may have elected a new
leader without this node.  The node then fails the requests that clients can safely retry elsewhere,
and refuses new requests.

A removed node may be disconnected before it applies its own removal, so the members notify it.
"""

import math
from collections.abc import Callable

from attrs import define, field
from twisted.internet.defer import Deferred, fail

from uring.errors import NoLeader, NotMember, Unavailable
from uring.raft_node.context import Context
from uring.raft_node.members.admission import Admission
from uring.raft_node.peers.messages import (
    AdminReply,
    AdminRequest,
    Forward,
    ForwardRefused,
    RenewalRequest,
)
from uring.raft_node.raft.messages import ReadIndex
from uring.raft_node.raft.types import Role
from uring.raft_node.requests.command_batches import CommandBatches
from uring.raft_node.requests.linearizable_reads import LinearizableReads

ASKS_PER_ELECTION = 4
"""The minimum number of times per election timeout that a node requests a read index.

Requests that are made for client reads count toward this number.
"""
CUT_OFF = "this node cannot reach a leader that has a majority of the members"


@define(eq=False)
class Availability:
    context: Context
    admission: Admission
    reads: LinearizableReads
    command_batches: CommandBatches
    end_requests: Callable[[Unavailable], None]
    """Called when the node stops being a member, to fail its clients' requests."""
    _started: float = field(init=False)
    _is_asking: bool = field(default=False, init=False)
    _confirmations: int = field(default=0, init=False)
    _unconfirmed_ticks: int = field(default=0, init=False)
    """The number of consecutive ticks spent waiting for a leader to confirm a read index.

    Ticks are counted instead of seconds, so the time that this process is suspended does not count.
    """
    _given_up_at: int | None = field(default=None, init=False)
    """The value of ``reads.confirmations`` when this node last gave up waiting for the leader.

    The leader counts as unreachable until that counter changes.
    """
    _was_removed: bool = field(default=False, init=False)
    """Whether a member has said that this node was removed.  Reset when a leader makes contact."""
    _was_member: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._started = self.context.clock.seconds()

    @property
    def is_member(self) -> bool:
        """Whether this node is a member, as far as it knows.

        A leader sends messages only to members, so a node that has a leader is a member, even
        before it has applied the change that added it.
        """
        context = self.context
        if context.raft.leader_id:
            return True
        return context.id in context.members and not self._was_removed

    @property
    def has_leader(self) -> bool:
        """Whether this node knows a leader, and has not timed out waiting for it to respond."""
        return bool(self.context.raft.leader_id) and self._given_up_at != self.reads.confirmations

    def role(self) -> str:
        raft = self.context.raft
        if not self.is_member:
            return "NonMember"
        if raft.role is Role.FOLLOWER and self.context.id not in raft.conf_state.voters:
            return "Learner"
        return raft.role.value

    def is_current(self, elections: int = 1) -> bool:
        """Return whether the state was up to date within the last ``elections`` election timeouts.

        This uses the clock instead of counting ticks, because ticks stop while the process is
        suspended.  A resumed process must notice that it is out of date before it serves the
        requests that have queued up in its sockets.
        """
        context = self.context
        raft = self.context.raft
        # A cluster's only voter is always up to date.
        is_alone = raft.is_leader and raft.conf_state.voters == (context.id,)
        allowed = math.inf if is_alone else elections * context.settings.election
        is_new = context.clock.seconds() - self.reads.caught_up_at < allowed
        return is_new and self.is_member and not context.installing

    def has_caught_up(self) -> bool:
        """Return whether this node has been up to date at any time since it started."""
        return self.reads.caught_up_at > -math.inf or self.is_current()

    def refusal(self) -> Unavailable | None:
        """Return an error if this node must not serve from its own state at the moment, or None."""
        return None if self.is_current() else self.unavailable()

    def unavailable(self) -> Unavailable:
        """Return the error that explains to clients why this node cannot serve them."""
        context = self.context
        if self.is_member:
            if self.has_leader:
                return Unavailable("this node has not caught up with the cluster yet; try again")
            if context.raft.leader_id:
                return NoLeader(f"{CUT_OFF}; ask another node")
            return NoLeader(
                "the cluster has no leader: an election is under way, or most members are missing"
            )
        members = self.admission.addresses_to_ask()
        ask = f"; ask {' or '.join(members)}" if members else ""
        if context.directory.identity.cluster_id:
            return NotMember(f"node {context.id} is not a member of the cluster any more{ask}")
        if waiting := context.faults.get("bootstrap"):
            return NotMember(waiting)
        return NotMember(
            f"node {context.id} is not a member of a cluster{ask}; {self.admission.how_to_join()}"
        )

    def catch_up(self) -> Deferred[None]:
        """Return a Deferred that fires once this node has applied everything committed so far.

        If there is no leader, the Deferred fails immediately, unless this node has just started.
        In that case, it waits for the election.
        """
        context = self.context
        now = self.context.clock.seconds()
        is_new = self.is_member and now - self._started < context.settings.election
        if not (self.has_leader or is_new):
            return fail(self.unavailable())
        caught_up: Deferred[None] = Deferred()

        def done(answers: object) -> None:
            if self.reads.caught_up_at >= now:
                caught_up.callback(None)
            else:
                caught_up.errback(self.unavailable())

        self.reads.add((), done, now)
        context.schedule_turn()
        return caught_up

    # -- changes ---------------------------------------------------------------------------------

    def tick(self, now: float) -> None:
        context = self.context
        raft = self.context.raft
        election = context.settings.election
        if raft.leader_id and context.id not in raft.conf_state.voters:
            # A voter forgets a silent leader when it starts a campaign.  A non-voter never
            # campaigns, so it must be told to forget the leader.
            silence = raft.status().election_elapsed * context.settings.tick
            if silence >= election:
                raft.forget_leader()
        self._send_clients_on()
        if now - self.reads.caught_up_at >= election / ASKS_PER_ELECTION:
            self._ask()
        self.update()

    def _send_clients_on(self) -> None:
        """Fail reads and retryable writes if no leader has responded for an election timeout.

        Their clients can then try another node.
        """
        context = self.context
        reads = self.reads
        confirmed, self._confirmations = self._confirmations, reads.confirmations
        is_waiting = reads.is_index_needed or not context.raft.leader_id
        is_unconfirmed = is_waiting and confirmed == reads.confirmations
        self._unconfirmed_ticks = self._unconfirmed_ticks + 1 if is_unconfirmed else 0
        if self._unconfirmed_ticks * context.settings.tick >= context.settings.election:
            self._unconfirmed_ticks = 0
            self._given_up_at = reads.confirmations
            reads.fail(NoLeader(f"{CUT_OFF}; ask another node"))
            self.command_batches.answer_repeatable(CUT_OFF)

    def _ask(self) -> None:
        context = self.context
        if context.raft.leader_id and not self._is_asking:
            self._is_asking = True
            self.reads.add((), self._asked, context.clock.seconds())
            context.schedule_turn()

    def _asked(self, answers: object) -> None:
        self._is_asking = False
        self.update()

    def update(self) -> None:
        """Update whether the APIs may serve, and fail all requests if this node was removed."""
        self.context.access.is_current = self.is_current()
        was_member, self._was_member = self._was_member, self.is_member
        if was_member and not self._was_member:
            problem = self.unavailable()
            self.context.log.warn("stopped serving clients: {why}", why=str(problem))
            self.end_requests(problem)

    def leader_changed(self) -> None:
        if self.context.raft.leader_id:
            self._was_removed = False
            self._unconfirmed_ticks = 0
            self._given_up_at = None
            self._ask()
        self.update()

    def on_removed(self, by: int = 0) -> None:
        """Handle a notice from member ``by`` that this node has been removed.

        While this node has a leader, only the leader is trusted.  Another member may simply not
        have applied the entry that added this node yet.
        """
        if self.context.raft.leader_id in (0, by) and not self._was_removed:
            self._was_removed = True
            self.context.raft.forget_leader()
            self.context.update_role()

    def on_read_index(self, message: ReadIndex) -> None:
        """Reply if this node is the leader.  Otherwise do nothing; the sender will retry."""
        if self.context.raft.is_leader and not self.refuses(message):
            self.context.raft.step(message)

    def refuses(self, message: Forward | AdminRequest | ReadIndex | RenewalRequest) -> bool:
        """On the leader, refuse a request from a non-member.  Return whether it was refused.

        A non-member does not receive the log, so its access tokens may be outdated, and it would
        never learn the request's outcome.
        """
        context = self.context
        sender = message.from_
        if not context.raft.is_leader or sender in context.members:
            return False
        reason = f"node {sender} is not a member of the cluster any more"
        refusal: AdminReply | ForwardRefused
        if isinstance(message, AdminRequest):
            refusal = AdminReply(
                to=sender,
                from_=context.id,
                action=message.action,
                node_id=message.node_id,
                code=NotMember.code,
                detail=reason,
            )
        else:
            sequence = message.sequence if isinstance(message, Forward) else 0
            refusal = ForwardRefused(
                to=sender, from_=context.id, sequence=sequence, code=NotMember.code, detail=reason
            )
        context.mesh.send(sender, [refusal])
        return True
