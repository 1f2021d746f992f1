"""The queue of reads that wait for a majority to confirm this node's leadership (thesis 6.4)."""

from collections import deque

from attrs import Factory, define, frozen

from uring.raft_node.raft.confchange import Configuration
from uring.raft_node.raft.messages import ReadIndex

_POSITION_BYTES = 8


@frozen
class ReadState:
    """A confirmed read, which can be served once the state machine has applied ``index``.

    ``context`` identifies the read.
    """

    index: int
    context: bytes


@define(eq=False)
class ReadQueue:
    """Pending reads in arrival order, each with the commit index at the time it arrived.

    Reads are numbered consecutively.  A heartbeat carries the newest read's number, or *position*,
    and the response echoes it.  One round of heartbeats therefore confirms all earlier reads too,
    and the reads' own contexts need not be unique.

    The numbering restarts in each term.  That is safe because responses from other terms never
    reach this queue.
    """

    _waiting: deque[tuple[ReadIndex, int]] = Factory(deque)
    _confirmed: int = 0
    _acked: dict[int, int] = Factory(dict)

    @property
    def _newest(self) -> int:
        return self._confirmed + len(self._waiting)

    def add(self, leader: int, request: ReadIndex, commit: int) -> None:
        """Queue a read at commit index ``commit``, and count the leader's own confirmation."""
        self._waiting.append((request, commit))
        self._acked[leader] = self._newest

    def context(self) -> bytes:
        """Return the ``context`` for the next heartbeat: the newest pending read's number.

        Return ``b""`` if no reads are pending.
        """
        return self._newest.to_bytes(_POSITION_BYTES) if self._waiting else b""

    def acknowledge(
        self, node: int, context: bytes, config: Configuration
    ) -> list[tuple[ReadIndex, int]]:
        """Record a heartbeat response, and dequeue the reads that a majority has confirmed."""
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
