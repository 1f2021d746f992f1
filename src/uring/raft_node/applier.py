"""Applies committed entries to the state machine, in log order.

A log entry of a few bytes can delete thousands of keys, so entries are applied in slices that are
limited by the work that they cause, counted in steps.  The reactor serves peers and clients between
slices.
"""

from collections import deque
from collections.abc import Sequence
from typing import Any

from attrs import define, field
from msgspec import Struct

from uring.core.keyspace import idempotency, leases
from uring.core.keyspace.state_machine import Applied, StateMachine
from uring.raft_node.context import Context
from uring.raft_node.members import join_history
from uring.raft_node.members.cluster_version import ClusterVersion
from uring.raft_node.members.member import decode_member
from uring.raft_node.raft.membership import decode_conf_change
from uring.raft_node.raft.ready import StorageApply
from uring.raft_node.raft.types import Entry, EntryKind
from uring.raft_node.store.transaction import StateTransaction

SLICE_STEPS = 4096
"""The work limit of one slice of entries, in steps.  This much work takes about 20 ms.

A slice only ends between entries, so its last entry may exceed the limit.
"""
HEAVY_STEPS = 2048
"""The steps of work after which a leader pauses applying to send its commit index to followers.

The followers can then apply an expensive entry at the same time as the leader.  Otherwise they
would start only after the leader has finished, and their clients would wait twice as long.
"""


class Outcomes(Struct):
    """The effects of entries that were applied in one transaction."""

    entries: Sequence[Entry]
    responses: Sequence[Any]
    """The messages to pass to the Raft core now that the entries are applied."""
    began: float
    """When the transaction started, in seconds on the node's clock."""
    applied: list[Applied] = []
    conf_changes: list[dict[str, object]] = []
    """The events to publish to clients that watch the membership."""
    is_heavy: bool = False
    """Whether the last entry was so expensive that the slice far exceeded its work limit."""


def apply_batch(
    machine: StateMachine, transaction: StateTransaction, entry: Entry, stored_version: int
) -> Applied:
    """Apply the commands in ``entry``.

    If an earlier entry in ``transaction`` has raised the cluster version, the new version takes
    precedence over ``stored_version``.
    """
    term = leases.term_of_ends(entry.term, transaction.cluster_version or stored_version)
    return machine.apply(transaction, entry.index, entry.data, term)


@define(eq=False)
class Applier:
    context: Context
    cluster_version: ClusterVersion
    waiting: deque[StorageApply] = field(factory=deque, init=False)

    @property
    def can_apply(self) -> bool:
        """Whether entries are queued, and the store has kept up with writing the earlier ones."""
        return bool(self.waiting) and not self.context.directory.state.is_behind

    def drop_outdated(self) -> None:
        """Discard the queued entries, because the snapshot being installed already includes them.

        Otherwise an older configuration change would be applied on top of the snapshot's members.
        """
        waiting, self.waiting = self.waiting, deque()
        for apply in waiting:
            for response in apply.responses:
                self.context.raft.step(response)

    def apply_next(self) -> Outcomes:
        """Apply a slice of the oldest queued entries in one transaction."""
        apply = self.waiting.popleft()
        context = self.context
        transaction = context.directory.state.begin()
        machine = context.state_machine
        outcomes = Outcomes(apply.entries, apply.responses, context.clock.seconds())
        steps = machine.work.steps
        end = steps + SLICE_STEPS
        machine.work.check_from = steps + HEAVY_STEPS
        for count, entry in enumerate(apply.entries, 1):
            if entry.kind is not EntryKind.NORMAL:
                self._apply_conf_change(entry, transaction, outcomes)
            elif entry.data:
                version = self.cluster_version.current
                outcomes.applied.append(apply_batch(machine, transaction, entry, version))
            steps = machine.work.steps
            if count < len(apply.entries) and steps >= end:
                # The slice has reached its work limit, so requeue the remaining entries.  The
                # responses stay with them, because the responses tell the Raft core that all
                # entries are applied.
                rest = StorageApply(entries=apply.entries[count:], responses=apply.responses)
                self.waiting.appendleft(rest)
                outcomes.entries = apply.entries[:count]
                outcomes.responses = ()
                break
        outcomes.is_heavy = steps >= end + SLICE_STEPS
        if outcomes.entries:
            last = outcomes.entries[-1]
            transaction.commit(last.index, last.term)
        return outcomes

    def _apply_conf_change(
        self, entry: Entry, transaction: StateTransaction, outcomes: Outcomes
    ) -> None:
        context = self.context
        raft = self.context.raft
        change = decode_conf_change(entry.data)
        members = dict(context.members)
        if change.context:
            about = decode_member(change.context)
            members[about.node_id] = about.member
            self.cluster_version.apply(about.cluster_version, transaction)
            if about.call is not None:
                idempotency.finish(transaction, about.call)
        context.conf_index = entry.index
        conf_state = raft.apply_conf_change(change)
        transaction.conf_state = conf_state
        ids = {*conf_state.voters, *conf_state.learners, *conf_state.voters_outgoing}
        kept = {node_id: member for node_id, member in members.items() if node_id in ids}
        transaction.addresses = {each: member.line() for each, member in kept.items()}
        version = transaction.cluster_version or self.cluster_version.current
        if version >= join_history.SINCE_VERSION:
            join_history.record(transaction, context.members.keys(), kept.keys())
        was_member = context.id in context.members
        context.members = kept
        if was_member and context.id not in kept and entry.index >= raft.commit:
            # This node was removed, so forget the leader: a non-member receives no messages, and
            # would never learn of a leader change.  This is skipped if more committed entries
            # follow, because they may add the node again.
            raft.forget_leader()
        context.mesh.set_members(context.addresses())
        context.log.info(
            "members are now voters {voters}, learners {learners}",
            voters=list(conf_state.voters),
            learners=list(conf_state.learners),
        )
        outcomes.conf_changes.append({"AddNode": {"node": context.id, "members": sorted(ids)}})
