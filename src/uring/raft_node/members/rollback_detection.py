"""Noticing a member that has returned with an older copy of its data directory.

A copy has the instance ID of the original, so its hello is accepted.  The Raft core notices it only
if the leader has not changed, or if the logs contradict each other
(:mod:`uring.raft_node.raft.divergence`).  Therefore, every node also remembers how far each
directory has applied the log, and tells it so.
"""

from __future__ import annotations

from typing import TypeAlias

from attrs import define, field

from uring.raft_node.context import Context
from uring.raft_node.raft.divergence import lost_entries

_LogId: TypeAlias = tuple[bytes, bytes]
"""The IDs of a cluster and of an instance.  ``uring recover`` changes only the first."""


@define(eq=False)
class AppliedByPeers:
    context: Context
    _highest: dict[int, tuple[_LogId, int]] = field(factory=dict, init=False)
    """By member: its log, and the highest applied index that it has reported for this log."""

    def record(self, peer: int, applied: int) -> None:
        if log := self._log_id(peer):
            self._highest[peer] = log, max(applied, self.highest(peer))

    def highest(self, peer: int) -> int:
        """Return the highest index that the connected directory of ``peer`` has applied, or 0."""
        log, index = self._highest.get(peer, (None, 0))
        return index if log == self._log_id(peer) else 0

    def _log_id(self, peer: int) -> _LogId | None:
        hello = self.context.hellos.get(peer)
        if hello is None:
            return None
        # A new member keeps its connection to the node that has added it, and so its first hello.
        return hello.cluster_id or self.context.directory.identity.cluster_id, hello.instance_id

    def check_own(self, applied: int, witness: int) -> None:
        """Raise LogDiverged if the log lacks an entry that ``witness`` has seen this node apply.

        An applied entry is committed and durable, so no crash or leader removes it.
        """
        if applied > self.context.raft.last_index:
            raise lost_entries(self.context.raft.last_index, applied, witness)
