"""Changes that are committed to the state, but not yet written to LevelDB.

Most commands change keys that were changed a moment ago.  Each write to LevelDB costs a system
call, and space in the memtable and in a table.  So changes are gathered in memory, and only the
last change of each key is written.  A crash loses nothing, because the log has all changes until
LevelDB has flushed them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping

from attrs import define, field

from uring.raft_node.store.overlay import Overlay
from uring.raft_node.store.records import Covered
from uring.raft_node.store.state_cache import size_of
from uring.raft_node.store.value_log import Value

PENDING_BYTES = 2 << 20
"""The size from which a generation is written, which takes a thread some 12 ms."""


@define(eq=False)
class Generation:
    """The changes of several commits, which are written together or not at all."""

    writes: dict[bytes, bytes | None] = field(factory=dict)
    appended: dict[bytes, Value] = field(factory=dict)
    """The new records that only iterators read."""
    covered: Covered | None = None
    """The last log entry of this generation; None while more commits are added to it."""
    is_empty: bool = True
    """Whether nothing was committed, not even that an entry without effect was applied."""
    size: int = 0
    """The size of all committed records, including those that were replaced."""
    has_deletions: bool = False
    has_job: bool = False
    """Whether a job will write it.  Otherwise only a view has needed it, and may never be read."""
    written: bool = False
    """Whether the generation was written; set in any thread."""
    on_written: list[Callable[[], None]] = field(factory=list)
    """Called after the write, before any later one."""

    def add(self, writes: Mapping[bytes, bytes | None], appended: Mapping[bytes, Value]) -> int:
        """Add the changes of one commit, and return their size."""
        self.is_empty = False
        self.appended.update(appended)
        self.writes.update(writes)
        self.has_deletions = self.has_deletions or None in writes.values()
        size = size_of(writes, writes.values()) + size_of(appended, appended.values())
        self.size += size
        return size


@define(eq=False)
class Pending:
    """The generation that gets new commits, and older ones that are being written."""

    current: Generation = field(factory=Generation)
    writing: deque[Generation] = field(factory=deque)
    """The generations that are being written, the oldest first."""
    size: int = field(default=0, init=False)
    """The size of all generations."""
    _overlay: Overlay | None = field(default=None, init=False)
    """All changes that LevelDB may lack, and perhaps older ones; None until an iteration."""
    _outdated: int = field(default=0, init=False)
    """The size of the changes in the overlay that were written."""

    @property
    def has_job(self) -> bool:
        """Whether a job is writing a generation.  Each job writes all older ones, too."""
        return bool(self.writing) and self.writing[0].has_job

    def has_deletions(self) -> bool:
        """Tell whether keys are deleted, for which the writer reads their neighbours."""
        return any(each.has_deletions for each in (*self.writing, self.current))

    def add(self, writes: Mapping[bytes, bytes | None], appended: Mapping[bytes, Value]) -> None:
        """Add the changes of one commit."""
        self.size += self.current.add(writes, appended)
        if self._overlay is not None:
            self._overlay.unsorted.update(writes)
            self._overlay.unsorted.update(appended)

    def overlay(self) -> Overlay:
        """Return all changes, for an iteration."""
        if self._overlay is None:
            self._overlay = Overlay()
            self._outdated = 0
            for generation in (*self.writing, self.current):
                self._overlay.unsorted.update(generation.writes)
                self._overlay.unsorted.update(generation.appended)
        return self._overlay

    def seal(self, covered: Covered) -> None:
        """Let the present generation be written, and begin a new one."""
        self.current.covered = covered
        self.writing.append(self.current)
        self.current = Generation()

    def forget_written(self) -> None:
        """Remove the generations that were written."""
        while self.writing and self.writing[0].written:
            written = self.writing.popleft().size
            self.size -= written
            self._outdated += written
        # A new overlay then costs less than the changes that have made it necessary.
        if self._overlay is not None and self._outdated > self.size:
            self._overlay = None

    def clear(self) -> None:
        """Discard all changes, also those that a thread has not written yet."""
        for generation in self.writing:
            generation.written = True
        self.writing.clear()
        self.current = Generation()
        self.size = 0
        self._overlay = None
