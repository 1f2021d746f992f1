"""Handles operators' requests to add or remove members, and to transfer leadership.

The node that receives a request keeps it until the change is applied, or until the request times
out.  Meanwhile, a leader takes the next step on every tick, and any other node keeps resending the
request to the leader.  A lost message or a leader change therefore delays a request, but never
loses it.

A request may be a delayed duplicate of a client request that has already finished.  The receiving
node checks for this, but it may be out of date, or may be suspended after the check.  The leader
therefore checks again before each step.
"""

from collections import deque
from contextlib import suppress
from typing import Literal

from attrs import define, field
from twisted.internet.defer import Deferred, fail, succeed

from uring.core.keyspace import idempotency
from uring.core.keyspace.commands import Call
from uring.errors import (
    Conflict,
    NotFound,
    NotMember,
    OutcomeUnknown,
    StampExpired,
    StillLearning,
    Unavailable,
    UringError,
    error_class,
)
from uring.raft_node.context import Context
from uring.raft_node.members.admission import Admission, other_data_directory
from uring.raft_node.members.cluster_version import ClusterVersion
from uring.raft_node.members.member import MemberRecord, encode_member
from uring.raft_node.peers.messages import AdminReply, AdminRequest
from uring.raft_node.raft.types import ConfChange, ConfChangeKind, ConfChangeSingle, ProposalDropped
from uring.raft_node.requests.availability import Availability

REPEAT_SECONDS = 0.5
"""How often a follower resends a request to the leader, in seconds."""
ADDRESS_WAIT_SHARE = 0.8
"""How long to wait for a new member to connect, as a fraction of the request timeout.

The leader waits if it does not know the member's address, because the member may still be starting
or reconnecting.  It gives up before the request times out, so that its error still reaches the node
that received the request.
"""
Action = Literal["add", "add-learner", "remove", "remove-forced", "transfer"]
NEVER = float("-inf")


@define
class PendingChange:
    """A requested change that has not taken effect yet.  Times are seconds on the node's clock."""

    action: Action
    node_id: int
    address: str
    deadline: float
    call: Call | None = None
    asked_by: int = 0
    """The ID of the node that forwarded the request, or 0 if it came from a client of this node."""
    waiting: list[Deferred[None]] = field(factory=list)
    no_quorum_since: float | None = None
    """When the leader first found that this removal would leave too few live voters."""
    transfer_begun: bool = False
    """Whether a leadership transfer was started.  It is tried only once, as it blocks writes."""
    proposed: float = NEVER
    """When the change was last proposed or sent to the leader, or NEVER.

    A change that was never proposed or sent is certain to have no effect.
    """
    confirm: bool = False
    """If True, a follower waits for the leader to confirm that the change is done.

    Set if another change for the same node is pending.  That change could undo this one, so the
    follower cannot rely on its own view of the membership.
    """

    def undoes(self, other: PendingChange) -> bool:
        kinds = {self.action.partition("-")[0], other.action.partition("-")[0]}
        return self.node_id == other.node_id and kinds == {"add", "remove"}

    def replaced(self) -> Conflict:
        return Conflict(f"a later request for node {self.node_id} replaced this one")


@define(eq=False)
class MembershipChanges:
    context: Context
    admission: Admission
    cluster_version: ClusterVersion
    availability: Availability
    _pending: dict[tuple[str, int], PendingChange] = field(factory=dict, init=False)
    _recent: deque[PendingChange] = field(factory=lambda: deque(maxlen=100), init=False)
    """Recent changes, including finished ones.

    They are kept so that an older request, when it is resent, cannot undo a newer change.
    """
    _round: tuple[float, int] = field(default=(NEVER, 0), init=False)
    """The (time, commit index) at the start of the current catch-up round for learners.

    A learner is promoted to voter once its log reaches that commit index (thesis 4.2.1).
    """
    _proposed_node: int = field(default=0, init=False)
    """The ID of the node in the last proposed configuration change, or 0 if it is unknown."""

    # -- requests --------------------------------------------------------------------------------

    def request(
        self, action: Action, node_id: int, address: str = "", call: Call | None = None
    ) -> Deferred[None]:
        """Start a change for a local client.  The Deferred fires when it has taken effect."""
        change = self._new(action, node_id, address, call)
        if late := self._late_copy(change):
            return fail(late)
        change.confirm = any(each.node_id == node_id for each in self._pending.values())
        if not change.confirm:
            problem = self._problem(change)
            if problem is not None:
                return fail(problem)
            if self._is_done(change):
                return succeed(None)
        if not self.context.raft.leader_id:
            return fail(self.availability.unavailable())
        waiting: Deferred[None] = Deferred()
        change = self._keep(change)
        change.waiting.append(waiting)
        self._advance(change)
        return waiting

    def _new(
        self, action: Action, node_id: int, address: str, call: Call | None, age: float = 0
    ) -> PendingChange:
        address = address or self._known_address(node_id)
        deadline = self.context.clock.seconds() - age + self.context.settings.request_timeout
        return PendingChange(action, node_id, address, deadline, call)

    def _known_address(self, node_id: int) -> str:
        known = self.admission.connected(node_id) or self.admission.announced.get(node_id)
        return known.address if known else ""

    def on_request(self, request: AdminRequest) -> None:
        """On the leader, handle a change request that another node has forwarded."""
        if self.availability.refuses(request) or not self.context.raft.is_leader:
            return
        action: Action = request.action  # type: ignore[assignment]
        if pending := self._pending.get((action, request.node_id)):
            pending.address = pending.address or request.address
            # The request is a duplicate of a pending change, which the next tick will advance.
            return
        call = Call(request.idempotency_key, request.stamp) if request.stamp else None
        change = self._new(action, request.node_id, request.address, call, request.age / 1e6)
        change.asked_by = request.from_
        change.confirm = request.confirm
        if late := self._late_copy(change):
            self._finish(change, late)
        elif any(each.undoes(change) and each.deadline > change.deadline for each in self._recent):
            self._finish(change, change.replaced())
        else:
            self._advance(self._keep(change))

    def _keep(self, change: PendingChange) -> PendingChange:
        """Add ``change`` to the pending changes, and finish the pending changes that it undoes."""
        for each in list(self._pending.values()):
            if change.undoes(each):
                self._finish(each, None if self._is_done(each) else each.replaced())
        self._recent.append(change)
        kept = self._pending.setdefault((change.action, change.node_id), change)
        kept.address = kept.address or change.address
        return kept

    def on_reply(self, reply: AdminReply) -> None:
        """Fail a change that the leader has refused, or record that the leader has confirmed it."""
        change = self._pending.get((reply.action, reply.node_id))
        if change is not None and self._removes_self(change) and reply.code in ("", NotMember.code):
            self._finish(change, None)
        elif change is not None and not reply.code:
            change.confirm = False
        elif change is not None:
            error = error_class(reply.code, Unavailable.status) or Unavailable
            self._finish(change, error(reply.detail))

    # -- progress --------------------------------------------------------------------------------

    def leader_changed(self) -> None:
        self.admission.announce_all()
        self._proposed_node = 0
        # Drop the forwarded requests.  Their senders will resend them to the new leader.
        self._pending = {key: each for key, each in self._pending.items() if each.waiting}
        for change in self._pending.values():
            change.asked_by = 0
            change.proposed = min(change.proposed, 0.0)
        self.tick()

    def tick(self) -> None:
        """Finish the changes that have taken effect or timed out, and advance the others."""
        now = self.context.clock.seconds()
        for change in list(self._pending.values()):
            if self._is_done(change):
                self._finish(change, None)
            elif change.deadline <= now:
                self._finish(change, self._timed_out(change))
            else:
                self._advance(change)
        if self.context.raft.is_leader:
            self._promote_and_update()
            self.cluster_version.propose_increase()

    def fail_all(self) -> None:
        """Fail all pending requests at shutdown.  The leader may still carry them out."""
        for change in list(self._pending.values()):
            self._finish(change, self._timed_out(change))

    def _timed_out(self, change: PendingChange) -> UringError:
        if change.action == "add" and change.node_id in self.context.raft.conf_state.learners:
            # Use an empty record as the default, because a learner's record may be missing while
            # this node installs a snapshot.
            member = self.context.members.get(change.node_id, MemberRecord(""))
            announced = self.admission.announced.get(change.node_id, MemberRecord(""))
            if member.instance and announced.instance not in (b"", member.instance):
                return Conflict(other_data_directory(change.node_id))
            return StillLearning(
                f"node {change.node_id} was added as a learner and has not caught up yet; "
                "it becomes a voter by itself once it has"
            )
        if change.proposed == NEVER:
            return Unavailable("the change could not be proposed in time, and was not made")
        reason = "the change was not committed in time, but may still take effect; see GET /status"
        return OutcomeUnknown(reason)

    def _finish(self, change: PendingChange, error: UringError | None) -> None:
        self._pending.pop((change.action, change.node_id), None)
        waiting, change.waiting = change.waiting, []
        for deferred in waiting:
            if error is None:
                deferred.callback(None)
            else:
                deferred.errback(error)
        # Tell the node that forwarded the request about a final error, so that it stops resending
        # the request.  For a leadership transfer, even an unknown outcome is final, because every
        # further attempt would block writes again.
        is_final = error is not None and (error.definite or change.action == "transfer")
        if change.asked_by and (is_final or (error is None and change.confirm)):
            reply = AdminReply(
                to=change.asked_by,
                from_=self.context.id,
                action=change.action,
                node_id=change.node_id,
                code=error.code if error else "",
                detail=str(error or ""),
            )
            self.context.mesh.send(reply.to, [reply])

    def _removes_self(self, change: PendingChange) -> bool:
        return change.action.startswith("remove") and change.node_id == self.context.id

    def _is_done(self, change: PendingChange) -> bool:
        raft = self.context.raft
        if self._removes_self(change) and not change.asked_by:
            # This node's own removal is done only once another member has confirmed it, in a reply
            # or a health report.  The local log does not show whether the other members know about
            # the removal.
            return not self.availability.is_member and self.context.id in self.context.members
        if change.confirm and not raft.is_leader:
            return False
        if change.action.startswith("remove") and raft.leader_id not in raft.conf_state.voters:
            # The leader has removed itself.  Wait until one of the remaining voters has taken over,
            # because until then they may not know that the removal is committed.
            return False
        return (change.action == "transfer" or self._is_durable()) and self._is_in_force(change)

    def _is_durable(self) -> bool:
        """Return whether the current membership would survive an immediate restart of this node."""
        context = self.context
        return bool(context.directory.log.hard_state.commit >= context.conf_index)

    def _is_in_force(self, change: PendingChange) -> bool:
        conf = self.context.raft.conf_state
        if change.action == "transfer":
            return self.context.raft.leader_id == change.node_id
        if self.context.raft.conf_change_pending and self._proposed_node in (0, change.node_id):
            return False  # A configuration change is still in flight, and it may undo ``change``.
        if change.action == "add":
            return change.node_id in conf.voters and not conf.voters_outgoing
        if change.action == "add-learner":
            return change.node_id in {*conf.voters, *conf.learners}
        return change.node_id not in {*conf.voters, *conf.learners, *conf.voters_outgoing}

    def _late_copy(self, change: PendingChange) -> UringError | None:
        """Return an error if ``change`` may be a delayed duplicate of a finished client request."""
        context = self.context
        call = change.call
        if change.action == "transfer":
            has_begun = context.raft.leader_id == change.node_id
        else:
            has_begun = (change.node_id in context.members) == change.action.startswith("add")
        if call is None or has_begun:
            return None
        if context.installing:
            return self.availability.unavailable()
        if idempotency.is_finished(context.directory.state, call):
            return Conflict(
                "an earlier attempt of this request was answered, and the cluster has changed since"
            )
        if not idempotency.is_valid(context.directory.state, call.stamp):
            return StampExpired(idempotency.STAMP_EXPIRED.reason)
        return None

    def _problem(self, change: PendingChange) -> UringError | None:
        """Return an error if ``change`` is impossible in the current configuration, or None."""
        conf = self.context.raft.conf_state
        if not conf.voters:
            return self.availability.unavailable()
        if change.action == "transfer" and change.node_id not in conf.voters:
            return NotFound(f"node {change.node_id} is not a voter of this cluster")
        if change.action.startswith("remove"):
            if self._is_in_force(change):
                return NotFound(f"node {change.node_id} is not a member of this cluster")
            if conf.voters == (change.node_id,):
                return Conflict("the only voter cannot be removed; add another member first")
        if change.action.startswith("add") and change.address:
            for node_id, member in self.context.members.items():
                if member.address == change.address and node_id != change.node_id:
                    return Conflict(f"member {node_id} already has the address {change.address}")
        return None

    def _advance(self, change: PendingChange) -> None:
        """As the leader, propose the change's next step.  Otherwise resend it to the leader."""
        context = self.context
        change.address = change.address or self._known_address(change.node_id)
        if context.raft.is_leader:
            if self._is_in_force(change):
                return  # The change is applied, and only needs to become durable.
            problem = self._late_copy(change) or self._problem(change) or self._propose_next(change)
            if problem is not None:
                self._finish(change, problem)
            return
        leader = context.raft.leader_id
        now = context.clock.seconds()
        if not change.asked_by and leader and now - change.proposed >= REPEAT_SECONDS:
            change.proposed = now
            request = AdminRequest(
                to=leader,
                from_=context.id,
                action=change.action,
                node_id=change.node_id,
                address=change.address,
                age=round((now + context.settings.request_timeout - change.deadline) * 1e6),
                confirm=change.confirm or self._removes_self(change),
                idempotency_key=change.call.key if change.call else "",
                stamp=change.call.stamp if change.call else 0,
            )
            context.mesh.send(leader, [request])

    def _propose_next(self, change: PendingChange) -> UringError | None:
        """Propose the next step of ``change``.  Return an error if the change is impossible."""
        # Wait until any pending configuration change is applied.  On a new leader, this includes
        # the previous leader's entries, which may reveal that ``change`` is a duplicate of a
        # finished request.
        must_wait = self.context.raft.conf_change_pending
        if change.action == "transfer" and not (must_wait and change.call):
            return self._transfer(change)
        if must_wait:
            return None
        if change.action.startswith("add"):
            if change.node_id in self.context.raft.conf_state.learners:
                # The node is already a learner.  _promote_and_update() will make it a voter.
                return None
            member = self._new_member(change)
            if not isinstance(member, MemberRecord):
                return member
            self._propose(change.node_id, ConfChangeKind.ADD_LEARNER, member, change.call)
            change.proposed = self.context.clock.seconds()
            return None
        if change.action == "remove" and not self._has_quorum_without(change.node_id):
            # Refuse the removal only if the quorum is missing for a whole election timeout.  A live
            # voter can briefly look inactive, because the Raft core clears the voters' activity
            # flags at every quorum check.
            now = self.context.clock.seconds()
            if change.no_quorum_since is None:
                change.no_quorum_since = now
            if now - change.no_quorum_since < self.context.settings.election:
                return None
            return Conflict(
                f"without node {change.node_id}, the cluster would lose its majority; "
                "start the missing members first, or run: uring members remove --force "
                f"{change.node_id} (DELETE /node/{change.node_id}?force=true)"
            )
        is_own = change.node_id == self.context.id
        if is_own and not change.transfer_begun and (successor := self.successor()):
            change.transfer_begun = True
            self.context.raft.transfer_leader(successor)
            self.context.schedule_turn()
            return None
        removed = self.context.members[change.node_id] if change.call else None
        self._propose(change.node_id, ConfChangeKind.REMOVE_NODE, removed, change.call)
        change.proposed = self.context.clock.seconds()
        return None

    def _transfer(self, change: PendingChange) -> UringError | None:
        raft = self.context.raft
        if raft.status().lead_transferee == change.node_id:
            return None
        if change.transfer_begun:
            return OutcomeUnknown(
                f"node {change.node_id} did not take over in time, and may still do so; "
                "see GET /status"
            )
        change.transfer_begun = True
        change.proposed = self.context.clock.seconds()
        raft.transfer_leader(change.node_id)
        self.context.schedule_turn()
        return None

    def _new_member(self, change: PendingChange) -> MemberRecord | UringError | None:
        """Return the record for a new member.

        The record includes an instance ID only if the node is connected now, because an ID that was
        announced earlier may belong to a lost disk.  If the node's address is unknown, return None
        to wait for the node to connect, or an error once that wait has timed out.
        """
        present = self.admission.connected(change.node_id)
        if present is not None and change.address == present.address:
            return present
        if change.address:
            return MemberRecord(change.address)
        left = change.deadline - self.context.clock.seconds()
        if left > (1 - ADDRESS_WAIT_SHARE) * self.context.settings.request_timeout:
            return None
        return Conflict(
            f"the address of node {change.node_id} is not known; start the node with --peer and "
            "the address of a member, or add it with its address, such as "
            '{"address": "10.0.0.2:8080"}'
        )

    def _propose(
        self,
        node_id: int,
        kind: ConfChangeKind,
        member: MemberRecord | None,
        call: Call | None = None,
    ) -> None:
        self._proposed_node = node_id
        context = b"" if member is None else encode_member(node_id, member, call=call)
        with suppress(ProposalDropped):  # If the core drops the proposal, the next tick retries it.
            self.context.raft.propose_conf_change(
                ConfChange((ConfChangeSingle(kind, node_id),), context=context)
            )
        self.context.schedule_turn()

    def _promote_and_update(self) -> None:
        """On the leader, record members' new instance IDs and addresses, and promote learners.

        A learner becomes a voter only after its instance ID is in the log, and the promoting entry
        includes that ID again.  Every node that counts the new voter's vote can therefore verify
        its instance ID.

        A learner is promoted when it has all entries that were committed at the start of the
        current round, which lasts one election timeout.  Requiring the latest commit index instead
        would keep a learner from ever being promoted under load.
        """
        raft = self.context.raft
        members = self.context.members
        now = self.context.clock.seconds()
        if now - self._round[0] >= self.context.settings.election:
            self._round = now, raft.commit
        if raft.conf_change_pending:
            return
        for node_id, member in members.items():
            present = self.admission.connected(node_id)
            if present is None and member.instance:
                # The member is not connected, so use the address that another member has reported
                # for it.  Waiting for a connection might never end: if several members have moved,
                # they may need the new addresses from the log to reach each other.
                present = self.admission.announced.get(node_id)
            if present is None or present == member:
                continue
            if member.instance in (b"", present.instance):
                self._propose(node_id, ConfChangeKind.UPDATE_NODE, present)
                return
        learners = raft.conf_state.learners
        progress = raft.status().progress if learners else {}
        for node_id in learners:
            member = members[node_id]
            follower = progress[node_id]
            if member.instance and follower.recent_active and follower.match >= self._round[1]:
                self._propose(node_id, ConfChangeKind.ADD_NODE, member)
                return

    def _has_quorum_without(self, node_id: int) -> bool:
        """Return whether a majority of the voters would be alive after removing ``node_id``."""
        raft = self.context.raft
        rest = [voter for voter in raft.conf_state.voters if voter != node_id]
        progress = raft.status().progress
        alive = [each for each in rest if each == self.context.id or progress[each].recent_active]
        return node_id in raft.conf_state.learners or len(alive) > len(rest) // 2

    def successor(self) -> int:
        """Return the best next leader: the connected voter with the longest log, or 0 if none."""
        context = self.context
        raft = self.context.raft
        if not raft.is_leader:
            return 0
        progress = raft.status().progress
        others = context.mesh.connected().intersection(raft.conf_state.voters) - {context.id}
        return max(
            others, key=lambda each: (progress[each].recent_active, progress[each].match), default=0
        )
