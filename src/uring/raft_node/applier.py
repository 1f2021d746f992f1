"""Applying committed entries to the state machine, in the order of the log.

A few bytes of the log can delete thousands of keys, so entries are applied in slices that are
limited by their work.  The reactor serves peers and clients between the slices.
"""

from __future__ import annotations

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
"""A slice ends with the entry by which its work reaches this number, after some 20 ms."""
HEAVY_STEPS = 2048
"""After this work in a slice, the leader sends the commit notices that it has delayed.  Otherwise
the followers would begin a heavy entry when the leader ends it, and clients would wait twice."""


class Outcomes(Struct):
    """The effects of entries that were applied in one transaction."""

    entries: Sequence[Entry]
    responses: Sequence[Any]
    """Messages for the Raft core."""
    began: float
    """When this began, in seconds of the node's clock."""
    applied: list[Applied] = []
    conf_changes: list[dict[str, object]] = []
    """Events for watches of the members."""
    is_heavy: bool = False
    """Whether the last entry has taken this slice far beyond its limit."""


def apply_batch(
    machine: StateMachine, transaction: StateTransaction, entry: Entry, stored_version: int
) -> Applied:
    """Apply the commands in ``entry``.  ``transaction`` may have raised the cluster version."""
    term = leases.term_of_ends(entry.term, transaction.cluster_version or stored_version)
    return machine.apply(transaction, entry.index, entry.data, term)


@define(eq=False)
class Applier:
    context: Context
    cluster_version: ClusterVersion
    waiting: deque[StorageApply] = field(factory=deque, init=False)

    @property
    def can_apply(self) -> bool:
        """Whether entries wait, and the store has written enough of the earlier ones."""
        return bool(self.waiting) and not self.context.directory.state.is_behind

    def drop_outdated(self) -> None:
        """Drop the queue while the core installs a snapshot, which contains these entries.

        Otherwise an older configuration change would be applied to the members of the snapshot.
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
                # The Raft core learns of all entries together, after the last one.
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
            # The leader sends nothing to a removed member, so nothing else ends its leadership
            # here.  Later committed entries may add this node again.
            raft.forget_leader()
        context.mesh.set_members(context.addresses())
        context.log.info(
            "members are now voters {voters}, learners {learners}",
            voters=list(conf_state.voters),
            learners=list(conf_state.learners),
        )
        outcomes.conf_changes.append({"AddNode": {"node": context.id, "members": sorted(ids)}})
