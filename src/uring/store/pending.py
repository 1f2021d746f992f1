"""Changes that are committed to the state, but not yet written to LevelDB.

Most commands change keys that were changed a moment ago.  Each write to LevelDB costs a system
call, and space in the memtable and in a table.  So changes are gathered in memory, and only the
last change of each key is written.  A crash loses nothing, because the log has all changes until
LevelDB has flushed them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping

from attrs import define, field

from uring.store.cache import RECORD_OVERHEAD
from uring.store.records import Covered

PENDING_BYTES = 2 << 20
"""The size from which a generation is written, which takes a thread some 12 ms."""
OVERWRITTEN_FACTOR = 4
"""A generation may become this many times as large if most commits overwrite its records.  A few
thousand keys that change all the time are then rarely written."""
OVERWRITTEN_RATIO = 1.25
"""Most commits overwrite records if their total size is this many times that of the generation."""
REPLACED_FACTOR = 16
"""The total size of the commits may be this many times as large as PENDING_BYTES.  This limits what
must be applied again after a crash."""


@define(eq=False)
class Generation:
    """The changes of several commits, which are written together or not at all."""

    writes: dict[bytes, bytes | None] = field(factory=dict)
    size: int = 0
    """The size of ``writes``."""
    appended: dict[bytes, bytes] = field(factory=dict)
    """The new records that are not read before they are written."""
    appended_bytes: int = 0
    covered: Covered | None = None
    """The last log entry of this generation; None while more commits are added to it."""
    is_empty: bool = True
    """Whether nothing was committed, not even that an entry without effect was applied."""
    committed: int = 0
    """The size of all committed records, including those that were replaced."""
    written: bool = False
    """Whether the generation was written; set in any thread."""

    def add(self, writes: Mapping[bytes, bytes | None], appended: Mapping[bytes, bytes]) -> None:
        """Add the changes of one commit."""
        self.is_empty = False
        self.appended.update(appended)
        self.appended_bytes += size_of(appended)
        size = size_of(writes)
        self.committed += size
        self.size += size - size_of({key: self.writes[key] for key in writes if key in self.writes})
        self.writes.update(writes)

    def is_full(self, limit: int) -> bool:
        """Tell whether to write the generation; ``limit`` is usually PENDING_BYTES."""
        size, committed = self.size + self.appended_bytes, self.committed + self.appended_bytes
        if size >= OVERWRITTEN_FACTOR * limit or committed >= REPLACED_FACTOR * limit:
            return True
        return size >= limit and committed < OVERWRITTEN_RATIO * size


@define(eq=False)
class Pending:
    """The generation that gets new commits, and older ones that are being written."""

    current: Generation = field(factory=Generation)
    writing: deque[Generation] = field(factory=deque)
    """The generations that are being written, the oldest first."""

    def seal(self, covered: Covered) -> None:
        """Let the present generation be written, and begin a new one."""
        self.current.covered = covered
        self.writing.append(self.current)
        self.current = Generation()

    def written(self) -> list[Generation]:
        """Remove the generations that were written, and return them, the oldest first."""
        done = []
        while self.writing and self.writing[0].written:
            done.append(self.writing.popleft())
        return done

    def clear(self) -> None:
        """Discard all changes, also those that a thread has not written yet."""
        for generation in self.writing:
            generation.written = True
        self.writing.clear()
        self.current = Generation()


def size_of(writes: Mapping[bytes, bytes | None]) -> int:
    size = sum(map(len, writes)) + sum(map(len, filter(None, writes.values())))
    return size + len(writes) * RECORD_OVERHEAD
