"""Proposes command batches: directly on the leader, and otherwise by forwarding them to it."""

from bisect import insort
from collections.abc import Sequence

from attrs import define, field

from uring.errors import NotLeader, NotMember, Overloaded
from uring.raft_node.context import Context
from uring.raft_node.outgoing_messages import OutgoingMessages
from uring.raft_node.peers.messages import Forward, ForwardRefused
from uring.raft_node.raft.types import ProposalDropped
from uring.raft_node.requests.availability import Availability
from uring.raft_node.requests.command_batches import CommandBatches


@define(eq=False)
class Proposer:
    context: Context
    command_batches: CommandBatches
    availability: Availability
    outgoing: OutgoingMessages
    _forwarded: list[Forward] = field(factory=list, init=False)
    """The batches that other nodes have forwarded since the Raft loop last ran."""
    _postponed: list[tuple[int, bytes]] = field(factory=list, init=False)
    """The (sequence number, batch) pairs to propose again later, in ascending order.

    A batch is postponed if the leader dropped it, because a leadership transfer was in progress or
    too much data was uncommitted.  All later batches are postponed too, so that they do not
    overtake it.
    """
    _next_attempt: float = field(default=0.0, init=False)
    """When a follower next retries the postponed batches."""
    _leader: int = field(default=0, init=False)
    """The ID of the leader to which the batches in flight were last proposed."""

    def propose_new(self) -> None:
        """Propose the batches that other nodes have forwarded, then this node's new batches.

        After a leader change, this node's batches in flight are proposed again before its new ones.
        """
        if self._forwarded:
            self._propose_received()
        leader = self.context.raft.leader_id
        if self._leader != leader:
            self._leader = leader
            self.propose_again()
        while (batch := self.command_batches.next_batch()) is not None:
            self._propose(*batch)

    def propose_again(self) -> None:
        """Retry all batches in flight.  Their sequence numbers ensure that each is applied once."""
        self._postponed.clear()
        if self.context.runner.is_running and self.context.raft.leader_id:
            for sequence, batch in self.command_batches.unresolved():
                self._propose(sequence, batch)

    def tick(self) -> None:
        """Retry the batches that may have been lost, and those that the leader did not accept."""
        context = self.context
        raft = self.context.raft
        is_too_early = context.clock.seconds() < self._next_attempt
        if self._postponed and (is_too_early or raft.status().lead_transferee):
            return
        again, self._postponed = self._postponed, []
        if raft.leader_id and not raft.is_leader:
            lost = self.command_batches.unresolved(older_than=context.settings.election)
            again = sorted({**dict(again), **dict(lost)}.items())
        for sequence, batch in again:
            self._propose(sequence, batch)

    def _propose(self, sequence: int, batch: bytes) -> None:
        context = self.context
        raft = self.context.raft
        leader = raft.leader_id
        if self._postponed:
            # Queue behind the postponed batches, to keep the writes in order.
            self._postponed.append((sequence, batch))
        elif raft.is_leader:
            try:
                raft.propose(batch)
            except ProposalDropped as dropped:
                error = Overloaded(f"this node accepts no commands at the moment: {dropped}")
                if raft.status().lead_transferee or not self.command_batches.refuse(
                    sequence, error
                ):
                    self._postponed.append((sequence, batch))
        elif leader:
            forward = Forward(to=leader, from_=context.id, sequence=sequence, batch=batch)
            context.mesh.send(leader, [forward])
        # If there is no leader, the batch is proposed again once one is elected.

    def on_forward(self, message: Forward) -> None:
        self._forwarded.append(message)

    def _propose_received(self) -> None:
        """Propose all forwarded batches together, so each follower gets them in one message."""
        forwarded, self._forwarded = self._forwarded, []
        allowed = [each for each in forwarded if not self.availability.refuses(each)]
        if allowed:
            self._propose_forwarded(allowed)

    def _propose_forwarded(self, messages: Sequence[Forward]) -> None:
        raft = self.context.raft
        try:
            last = raft.propose(*[each.batch for each in messages])
        except ProposalDropped as dropped:
            # Retry the batches individually, since some of them may still be accepted.
            if len(messages) > 1:
                for each in messages:
                    self._propose_forwarded([each])
                return
            (message,) = messages
            # During a leadership transfer, reply NotLeader, so that the sender retries the batch
            # with the next leader.
            is_overloaded = raft.is_leader and not raft.status().lead_transferee
            refusal = ForwardRefused(
                to=message.from_,
                from_=self.context.id,
                sequence=message.sequence,
                code=(Overloaded if is_overloaded else NotLeader).code,
                detail=str(dropped),
            )
            self.context.mesh.send(message.from_, [refusal])
        else:
            for each in messages:
                self.outgoing.awaited(each.from_, last)

    def on_forward_refused(self, message: ForwardRefused) -> None:
        """Handle the leader's refusal of a batch: either fail the batch, or retry it later."""
        if message.code == Overloaded.code:
            reason = f"the leader accepts no commands at the moment: {message.detail}"
            self.command_batches.refuse(message.sequence, Overloaded(reason))
        elif message.code == NotMember.code:
            self.availability.on_removed(message.from_)
            if not self.availability.is_member:
                self.command_batches.refuse(message.sequence, NotMember(message.detail))
        batch = self.command_batches.unanswered(message.sequence)
        # Ignore a refusal from a previous leader: the batch has also been sent to the new one.
        if batch is not None and message.from_ == self.context.raft.leader_id:
            insort(self._postponed, (message.sequence, batch))
            delay = self.context.settings.election / 4
            self._next_attempt = self.context.clock.seconds() + delay
