"""Whether this node may serve clients: it must be a member, and have the newest state.

A node asks the leader for a read index several times per election time-out.  If it has not reached
one for longer than that, its state may be old, such as after its process was suspended.  It then
answers nothing from its state until it has caught up; a removed token would still be valid there.

If no leader confirms a read index for an election time-out, the other members can have elected one
without this node.  It then answers the requests that their clients can repeat elsewhere, and
refuses new ones.

A removed node may be disconnected before it can apply its own removal, so the members notify it.
"""

from __future__ import annotations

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
from uring.raft_node.requests.command_batches import Proposals
from uring.raft_node.requests.linearizable_reads import LinearizableReads

ASKS_PER_ELECTION = 4
"""How often a node requests a read index per election time-out, if no client's read does."""
CUT_OFF = "this node cannot reach a leader that has a majority of the members"


@define(eq=False)
class ServingStatus:
    context: Context
    admission: Admission
    reads: LinearizableReads
    proposals: Proposals
    end_requests: Callable[[Unavailable], None]
    """Is called when the node is no longer a member, to end the requests of its clients."""
    _started: float = field(init=False)
    _is_asking: bool = field(default=False, init=False)
    _confirmations: int = field(default=0, init=False)
    _unconfirmed_ticks: int = field(default=0, init=False)
    """Ticks in which this node has waited for a leader.  A pause of the process is only one."""
    _given_up_at: int | None = field(default=None, init=False)
    """The number of confirmations when this node last sent its clients on."""
    _was_removed: bool = field(default=False, init=False)
    """Whether a member has said that this node was removed, and no leader has sent to it since."""
    _was_member: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        self._started = self.context.clock.seconds()

    @property
    def is_member(self) -> bool:
        """Tell whether this node is a member, as far as it knows.

        A leader sends only to members, so a node with a leader is a member even before it has
        applied the change that added it.
        """
        context = self.context
        if context.raft.leader_id:
            return True
        return context.id in context.members and not self._was_removed

    @property
    def has_leader(self) -> bool:
        """Tell whether this node knows a leader that it has not waited for in vain."""
        return bool(self.context.raft.leader_id) and self._given_up_at != self.reads.confirmations

    def role(self) -> str:
        raft = self.context.raft
        if not self.is_member:
            return "NonMember"
        if raft.role is Role.FOLLOWER and self.context.id not in raft.conf_state.voters:
            return "Learner"
        return raft.role.value

    def is_current(self, elections: int = 1) -> bool:
        """See Engine.

        This depends on the clock, not on ticks: a process that was suspended must notice it before
        it answers the requests that have arrived in its sockets.
        """
        context = self.context
        raft = self.context.raft
        # The state of a single voter is always the newest one.
        is_alone = raft.is_leader and raft.conf_state.voters == (context.id,)
        allowed = math.inf if is_alone else elections * context.settings.election
        is_new = context.clock.seconds() - self.reads.caught_up_at < allowed
        return is_new and self.is_member and not context.installing

    def has_caught_up(self) -> bool:
        """Return whether this node has been current at any time since it started."""
        return self.reads.caught_up_at > -math.inf or self.is_current()

    def refusal(self) -> Unavailable | None:
        """Return why this node answers nothing from its own state at the moment, or None."""
        return None if self.is_current() else self.unavailable()

    def unavailable(self) -> Unavailable:
        """Return the error that tells clients to ask another node, and why."""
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
        """See Engine.  Only a node that has just started waits for a leader."""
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
            # A node that does not campaign would remember the last leader forever.
            silence = raft.status().election_elapsed * context.settings.tick
            if silence >= election:
                raft.forget_leader()
        self._send_clients_on()
        if now - self.reads.caught_up_at >= election / ASKS_PER_ELECTION:
            self._ask()
        self.update()

    def _send_clients_on(self) -> None:
        """Answer reads and repeatable writes after an election time-out without a confirmation."""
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
            self.proposals.answer_repeatable(CUT_OFF)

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
        """Update what the APIs may serve; end all requests if this node is no longer a member."""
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
        """Believe member ``by`` that this node was removed.

        While a leader sends to this node, only that leader is believed: another member may not have
        applied yet that this node was added.
        """
        if self.context.raft.leader_id in (0, by) and not self._was_removed:
            self._was_removed = True
            self.context.raft.forget_leader()
            self.context.update_role()

    def on_read_index(self, message: ReadIndex) -> None:
        """Answer as the leader.  Other nodes ignore the request, and the sender repeats it."""
        if self.context.raft.is_leader and not self.refuses(message):
            self.context.raft.step(message)

    def refuses(self, message: Forward | AdminRequest | ReadIndex | RenewalRequest) -> bool:
        """As the leader, refuse a request of a node that is not a member.

        Such a node does not get the log, so it knows neither the tokens nor the outcome.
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
