"""One node of an interaction script: a core, its storage and an appending state machine."""

from collections import deque
from collections.abc import Sequence
from random import Random
from typing import Any

from msgspec.structs import replace

from tests.support.memory_storage import MemoryStorage
from uring.raft_node.raft import step
from uring.raft_node.raft.membership import decode_conf_change
from uring.raft_node.raft.messages import AnyMessage
from uring.raft_node.raft.rawnode import RawNode
from uring.raft_node.raft.ready import Ready, StorageAppend, StorageApply
from uring.raft_node.raft.settings import RaftSettings
from uring.raft_node.raft.storage import Storage
from uring.raft_node.raft.types import Entry, EntryKind, Snapshot, SnapshotMeta


class HistoryStorage(MemoryStorage):
    """Storage whose newest snapshot is always what the state machine has reached."""

    def __init__(self, history: list[Snapshot]) -> None:
        super().__init__()
        self._history = history

    def snapshot(self) -> Snapshot:
        """Return the state after the last entry applied."""
        return self._history[-1]


class SyncNode(RawNode):
    """A core that is driven as etcd's without asynchronous storage writes.

    The owner writes and applies a Ready before it sends the messages, and then calls ``advance``.
    Committed entries need not be durable before they are in a Ready.
    """

    def __init__(self, settings: RaftSettings, storage: Storage, random: Random) -> None:
        super().__init__(settings, storage, random)
        raft_log = self._state.log
        raft_log._max_appliable = lambda: raft_log.committed  # type: ignore[method-assign]
        self._on_advance: list[AnyMessage] = []

    def ready(self) -> Ready:
        """Return the messages that depend on the write, too."""
        ready = super().ready()
        responses = ready.append.responses if ready.append is not None else ()
        self._on_advance = [each for each in responses if each.to == self.id]
        self._on_advance += ready.apply.responses if ready.apply is not None else ()
        sent: Any = [each for each in responses if each.to != self.id]
        return replace(ready, messages=(*ready.messages, *sent))

    def advance(self) -> None:
        """Report that the last Ready is written and applied."""
        for message in self._on_advance:
            step.step(self._state, message)


class Member:
    """A node and what it still has to do; ids count from 1."""

    def __init__(self, settings: RaftSettings, start: Snapshot, is_async: bool) -> None:
        self.settings = settings
        self.history = [start]
        self.storage = HistoryStorage(self.history)
        if not start.is_empty:
            self.storage.apply_snapshot(start)
        kind = RawNode if is_async else SyncNode
        self.raw = kind(settings, self.storage, Random(settings.node_id))
        self._hard_state = self.raw._state.hard_state
        self.append_work: deque[StorageAppend] = deque()
        self.apply_work: deque[StorageApply] = deque()

    def must_sync(self, work: StorageAppend | None) -> bool:
        """Return whether a Ready has to be durable before its messages are sent."""
        if work is None:
            return False
        old, new = self._hard_state, work.hard_state or self._hard_state
        self._hard_state = new
        return bool(work.entries) or (old.term, old.vote) != (new.term, new.vote)

    def save(self, work: StorageAppend) -> None:
        """Write what a Ready asks for."""
        if work.hard_state is not None:
            self.storage.set_hard_state(work.hard_state)
        if work.snapshot is None:
            self.storage.append(work.entries)
            return
        if work.entries:
            raise ValueError("can't apply snapshot and entries at the same time")
        self.storage.apply_snapshot(work.snapshot)

    def apply(self, entries: Sequence[Entry]) -> None:
        """Apply entries; every one of them makes a snapshot."""
        for entry in entries:
            last = self.history[-1]
            conf_state, update = last.meta.conf_state, entry.data
            if entry.kind is not EntryKind.NORMAL:
                change = decode_conf_change(entry.data)
                conf_state, update = self.raw.apply_conf_change(change), change.context
            meta = SnapshotMeta(entry.index, entry.term, conf_state)
            self.history.append(Snapshot(meta, last.data + update))

    def set_randomized_election_timeout(self, ticks: int) -> None:
        """Put what chance has chosen; it is chosen anew when the role changes."""
        self.raw._state.randomized_timeout = ticks
