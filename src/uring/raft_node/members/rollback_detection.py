"""Detects a member that has restarted from an older copy of its data directory.

A copy has the same instance ID as the original, so its hello is accepted.  The Raft core detects
the rollback only if the leader has not changed, or if the logs contradict each other
(:mod:`uring.raft_node.raft.divergence`).  Every node therefore also remembers each peer's highest
applied index, and sends it back in health reports, so that the peer can check its own log.
"""

from __future__ import annotations

from typing import TypeAlias

from attrs import define, field

from uring.raft_node.context import Context
from uring.raft_node.raft.divergence import lost_entries

_LogId: TypeAlias = tuple[bytes, bytes]
"""Identifies a log as (cluster ID, instance ID).  ``uring recover`` changes only the cluster ID."""


@define(eq=False)
class AppliedByPeers:
    context: Context
    _highest: dict[int, tuple[_LogId, int]] = field(factory=dict, init=False)
    """For each member: the ID of its log, and the highest applied index reported for that log."""

    def record(self, peer: int, applied: int) -> None:
        if log := self._log_id(peer):
            self._highest[peer] = log, max(applied, self.highest(peer))

    def highest(self, peer: int) -> int:
        """Return the highest index that ``peer`` has applied with its current directory, or 0."""
        log, index = self._highest.get(peer, (None, 0))
        return index if log == self._log_id(peer) else 0

    def _log_id(self, peer: int) -> _LogId | None:
        hello = self.context.hellos.get(peer)
        if hello is None:
            return None
        # A new member does not reconnect to the node that added it, so its hello there still has no
        # cluster ID.  Fall back to this node's cluster ID.
        return hello.cluster_id or self.context.directory.identity.cluster_id, hello.instance_id

    def check_own(self, applied: int, witness: int) -> None:
        """Raise LogDiverged if the log lacks an entry that node ``witness`` saw this node apply.

        An applied entry is committed and durable, so neither a crash nor a new leader can remove
        it.
        """
        if applied > self.context.raft.last_index:
            raise lost_entries(self.context.raft.last_index, applied, witness)
