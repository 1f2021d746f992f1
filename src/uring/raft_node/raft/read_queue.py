"""Reads that wait until a majority confirms the leader (thesis 6.4)."""

from __future__ import annotations

from collections import deque

from attrs import Factory, define, frozen

from uring.raft_node.raft.confchange import Configuration
from uring.raft_node.raft.messages import ReadIndex

_POSITION_BYTES = 8


@frozen
class ReadState:
    """The read request ``context`` can be answered when the state machine has applied ``index``."""

    index: int
    context: bytes


@define(eq=False)
class ReadQueue:
    """The waiting reads in order of arrival, each with the commit index at that time.

    Heartbeats carry the position of the last read, and their responses return it.  So one round
    confirms all earlier reads, and contexts need not be unique.  Positions start again in each
    term; responses of other terms are ignored before they get here.
    """

    _waiting: deque[tuple[ReadIndex, int]] = Factory(deque)
    _confirmed: int = 0
    _acked: dict[int, int] = Factory(dict)

    @property
    def _newest(self) -> int:
        return self._confirmed + len(self._waiting)

    def add(self, leader: int, request: ReadIndex, commit: int) -> None:
        """Add a read at commit index ``commit``, confirmed by the leader itself."""
        self._waiting.append((request, commit))
        self._acked[leader] = self._newest

    def context(self) -> bytes:
        """Return the context of a heartbeat that confirms all waiting reads."""
        return self._newest.to_bytes(_POSITION_BYTES) if self._waiting else b""

    def acknowledge(
        self, node: int, context: bytes, config: Configuration
    ) -> list[tuple[ReadIndex, int]]:
        """Process the response to a heartbeat; return the reads that it confirms, in order."""
        if len(context) != _POSITION_BYTES or not self._waiting:
            return []
        position = int.from_bytes(context)
        if position > self._newest or position <= self._acked.get(node, 0):
            return []
        self._acked[node] = position
        confirmed = min(config.committed_index(self._acked), self._newest)
        count = max(0, confirmed - self._confirmed)
        self._confirmed += count
        return [self._waiting.popleft() for _ in range(count)]
