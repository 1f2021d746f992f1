"""Detects a member that has restarted from an older copy of its data directory.

A copy has the same instance ID as the original, so the member's handshake is accepted.  The Raft
core detects the rollback only if the leader has not changed, or if the logs contradict each other
(:mod:`uring.raft_node.raft.divergence`).  To cover the other cases, every node remembers each
peer's highest applied index, and sends it to that peer in health reports.  The peer then checks
that its log still reaches that index.
"""

from attrs import define, field

from uring.raft_node.context import Context
from uring.raft_node.raft.divergence import lost_entries

type _LogId = tuple[bytes, bytes]
"""Identifies a node's log, as (cluster ID, instance ID).

The cluster ID is included because ``uring recover`` changes it, but keeps the instance ID.
"""


@define(eq=False)
class AppliedByPeers:
    context: Context
    _highest: dict[int, tuple[_LogId, int]] = field(factory=dict, init=False)
    """For each member: the ID of its log, and the highest applied index reported for that log."""

    def record(self, peer: int, applied: int) -> None:
        if log := self._log_id(peer):
            self._highest[peer] = log, max(applied, self.highest(peer))

    def highest(self, peer: int) -> int:
        """Return the highest index that ``peer`` has applied from its current data
        directory, or 0.
        """
        log, index = self._highest.get(peer, (None, 0))
        return index if log == self._log_id(peer) else 0

    def _log_id(self, peer: int) -> _LogId | None:
        hello = self.context.hellos.get(peer)
        if hello is None:
            return None
        # If this node added the peer to the cluster, the peer's handshake predates that and has no
        # cluster ID.  The peer is in this node's cluster, so use that cluster's ID.
        return hello.cluster_id or self.context.directory.identity.cluster_id, hello.instance_id

    def check_own(self, applied: int, witness: int) -> None:
        """Raise LogDiverged if this node's log ends before index ``applied``.

        The peer ``witness`` has seen this node apply that entry.  An applied entry is committed and
        durable, so neither a crash nor a new leader can explain its absence.
        """
        if applied > self.context.raft.last_index:
            raise lost_entries(self.context.raft.last_index, applied, witness)
