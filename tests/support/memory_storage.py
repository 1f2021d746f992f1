"""An implementation of the core's Storage in memory."""

from collections.abc import Sequence

from uring.raft_node.raft.storage import Compacted, Unavailable, limit_size
from uring.raft_node.raft.types import ConfState, Entry, HardState, Snapshot, SnapshotMeta


class MemoryStorage:
    """A :class:`Storage` in memory, with the writes that the owner of a core needs.

    It stands for a disk in tests: give it to a new core and that core has been restarted.
    """

    def __init__(self) -> None:
        self._hard_state = HardState()
        self._snapshot = Snapshot()
        self._entries: list[Entry] = []
        #: The index and term just before the first entry.
        self._before = 0
        self._before_term = 0

    def initial_state(self) -> tuple[HardState, ConfState]:
        return self._hard_state, self._snapshot.meta.conf_state

    def first_index(self) -> int:
        return self._before + 1

    def last_index(self) -> int:
        return self._before + len(self._entries)

    def term(self, index: int) -> int:
        position = index - self._before - 1
        if position < 0:
            if position == -1:
                return self._before_term
            raise Compacted
        if position >= len(self._entries):
            raise Unavailable
        return self._entries[position].term

    def entries(self, low: int, high: int, max_bytes: int) -> list[Entry]:
        if low <= self._before:
            raise Compacted
        if high > self.last_index() + 1:
            raise Unavailable
        start = self._before + 1
        return limit_size(self._entries[low - start : high - start], max_bytes)

    def snapshot(self) -> Snapshot:
        return self._snapshot

    def set_hard_state(self, hard_state: HardState) -> None:
        """Save the term, the vote and the commit index."""
        self._hard_state = hard_state

    def append(self, entries: Sequence[Entry]) -> None:
        """Save ``entries``; whatever stood at their indexes or later goes away.

        Raises :exc:`Unavailable` if they would leave a gap.
        """
        if not entries:
            return
        skip = self._before + 1 - entries[0].index
        if skip > 0:
            entries = entries[skip:]
            if not entries:
                return
        position = entries[0].index - self._before - 1
        if position > len(self._entries):
            raise Unavailable
        del self._entries[position:]
        self._entries.extend(entries)

    def apply_snapshot(self, snapshot: Snapshot) -> None:
        """Replace everything by ``snapshot``.  Raises :exc:`Compacted` if a newer one is there."""
        if self._snapshot.meta.index >= snapshot.meta.index:
            raise Compacted
        self._snapshot = snapshot
        self._before = snapshot.meta.index
        self._before_term = snapshot.meta.term
        self._entries = []

    def create_snapshot(
        self, index: int, conf_state: ConfState | None = None, data: bytes = b""
    ) -> Snapshot:
        """Make the snapshot that stands for everything up to ``index``.

        Without ``conf_state`` the membership is that of the snapshot before.  Raises
        :exc:`Compacted` if a newer snapshot is there.
        """
        if index <= self._snapshot.meta.index:
            raise Compacted
        meta = SnapshotMeta(
            index=index,
            term=self.term(index),
            conf_state=conf_state or self._snapshot.meta.conf_state,
        )
        self._snapshot = Snapshot(meta=meta, data=data)
        return self._snapshot

    def compact(self, index: int) -> None:
        """Drop all entries up to ``index``.  Raises :exc:`Compacted` if that was done before."""
        if index <= self._before:
            raise Compacted
        self._before_term = self.term(index)
        del self._entries[: index - self._before]
        self._before = index
