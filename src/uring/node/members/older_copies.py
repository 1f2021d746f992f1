"""Noticing a member that has returned with an older copy of its data directory.

A copy has the instance ID of the original, so its hello is accepted.  The Raft core notices it only
if the leader has not changed, or if the logs contradict each other (:mod:`uring.raft.divergence`).
Therefore, every node also remembers how far each directory has applied the log, and tells it so.
"""

from __future__ import annotations

from attrs import define, field

from uring.node.context import Context
from uring.raft.divergence import lost_entries


@define(eq=False)
class AppliedByPeers:
    context: Context
    _highest: dict[int, tuple[bytes, int]] = field(factory=dict, init=False)
    """By member: its instance, and the highest applied index that this instance has reported."""

    def record(self, peer: int, applied: int) -> None:
        if hello := self.context.hellos.get(peer):
            self._highest[peer] = hello.instance_id, max(applied, self.highest(peer))

    def highest(self, peer: int) -> int:
        """Return the highest index that the connected directory of ``peer`` has applied, or 0."""
        instance, index = self._highest.get(peer, (b"", 0))
        hello = self.context.hellos.get(peer)
        return index if hello is not None and hello.instance_id == instance else 0

    def check_own(self, applied: int, witness: int) -> None:
        """Raise LogDiverged if the log lacks an entry that ``witness`` has seen this node apply.

        An applied entry is committed and durable, so no crash or leader removes it.
        """
        if applied > self.context.raft.last_index:
            raise lost_entries(self.context.raft.last_index, applied, witness)
