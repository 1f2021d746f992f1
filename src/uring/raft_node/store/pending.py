"""A write buffer for changes that are committed to the state but not yet written to LevelDB.

Most commands change keys that were changed a moment ago, and every write to LevelDB costs a system
call plus space in the memtable and in a table.  Changes are therefore collected in memory, in
batches called *generations*, and only each key's last change in a generation is written.  A crash
loses nothing, because the Raft log keeps every change until LevelDB has flushed it.
"""

from collections import deque
from collections.abc import Callable, Mapping

from attrs import define, field

from uring.raft_node.store.overlay import Overlay
from uring.raft_node.store.records import Covered
from uring.raft_node.store.state_cache import size_of
from uring.raft_node.store.value_log import Value

PENDING_BYTES = 2 << 20
"""A batch of pending changes is written to LevelDB once it reaches this many bytes.  The write
takes about 12 ms."""


@define(eq=False)
class Generation:
    """The changes of several consecutive commits, written to LevelDB as one atomic batch."""

    writes: dict[bytes, bytes | None] = field(factory=dict)
    appended: dict[bytes, Value] = field(factory=dict)
    """New records with append-only keys.  Iterators see them, but lookups by key do not."""
    covered: Covered | None = None
    """The last log entry whose changes are in this generation.  None until the generation is
    sealed, i.e. closed to further commits."""
    is_empty: bool = True
    """Whether no commit has been added yet.  A commit that changes no keys counts too, because it
    advances the applied index."""
    size: int = 0
    """The total size in bytes of the records added, including records that were later
    overwritten."""
    has_deletions: bool = False
    has_job: bool = False
    """Whether a disk job has been created to write this generation.  A generation can also be
    sealed without a job, when a ``StateView`` is created.  The view then writes it on its first
    read."""
    written: bool = False
    """Whether the generation has been written to LevelDB.  Any thread may set this."""
    on_written: list[Callable[[], None]] = field(factory=list)
    """Callbacks to run after this generation is written, and before the next generation
    is written."""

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
    """All changes that are not yet in LevelDB, in batches called generations.

    ``current`` receives new commits.  Older generations wait in ``writing``.
    """

    current: Generation = field(factory=Generation)
    writing: deque[Generation] = field(factory=deque)
    """The sealed (closed) generations, oldest first.  They stay here until they are in LevelDB."""
    size: int = field(default=0, init=False)
    """The total size of all generations in bytes."""
    _overlay: Overlay | None = field(default=None, init=False)
    """A sorted index of all unwritten changes, built when an iteration first needs it.  It may also
    contain changes that have been written since."""
    _outdated: int = field(default=0, init=False)
    """The size in bytes of the overlay's changes that have already been written to LevelDB."""

    @property
    def has_job(self) -> bool:
        """Whether a disk job is writing any of the generations.

        Checking the oldest generation is enough, because a job always includes all older
        generations.
        """
        return bool(self.writing) and self.writing[0].has_job

    def has_deletions(self) -> bool:
        """Return whether any pending change is a deletion.

        Deletions are slower to write, because the writer reads the neighbouring keys to track
        ranges of deleted keys (see ``tombstones.py``).
        """
        return any(each.has_deletions for each in (*self.writing, self.current))

    def add(self, writes: Mapping[bytes, bytes | None], appended: Mapping[bytes, Value]) -> None:
        """Add the changes of one commit."""
        self.size += self.current.add(writes, appended)
        if self._overlay is not None:
            self._overlay.unsorted.update(writes)
            self._overlay.unsorted.update(appended)

    def overlay(self) -> Overlay:
        """Return the pending changes as an overlay, for merging with a LevelDB iteration."""
        if self._overlay is None:
            self._overlay = Overlay()
            self._outdated = 0
            for generation in (*self.writing, self.current):
                self._overlay.unsorted.update(generation.writes)
                self._overlay.unsorted.update(generation.appended)
        return self._overlay

    def seal(self, covered: Covered) -> None:
        """Close the current generation so that it can be written, and start a new one."""
        self.current.covered = covered
        self.writing.append(self.current)
        self.current = Generation()

    def forget_written(self) -> None:
        """Remove the generations that were written."""
        while self.writing and self.writing[0].written:
            written = self.writing.popleft().size
            self.size -= written
            self._outdated += written
        # Free the overlay once most of its changes are in LevelDB.  The next iteration then has to
        # rebuild it, so freeing it after every write would be too expensive.
        if self._overlay is not None and self._outdated > self.size:
            self._overlay = None

    def clear(self) -> None:
        """Discard all changes, including generations that another thread was about to write."""
        for generation in self.writing:
            generation.written = True
        self.writing.clear()
        self.current = Generation()
        self.size = 0
        self._overlay = None
