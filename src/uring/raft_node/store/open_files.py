"""Keeps LevelDB's files open, so that reads do not stall while LevelDB deletes them.

LevelDB 1.22 deletes obsolete files while holding the mutex that every read needs.  Freeing the disk
blocks of one compaction's tables can take a second, especially on a file system that discards
blocks immediately.  Deleting a file that is still open only removes its name, which is fast.  The
blocks are freed when this module closes the file, outside LevelDB's mutex.
"""

import os
from contextlib import suppress
from heapq import nlargest
from pathlib import Path

from attrs import define, field

FILES_MAX = 64
"""The maximum number of files held open.  Newer files are preferred, because LevelDB deletes them
soonest."""
LARGE_BYTES = 4 << 20
"""The size in bytes from which a file has priority for being held open.  The files that LevelDB's
flushes write are this large, whereas on a small disk, those from its compactions are smaller."""


@define(eq=False)
class HeldFiles:
    """Holds a database's tables and write-ahead logs open.  Not safe for concurrent use."""

    _path: Path
    _descriptors: dict[Path, int] = field(factory=dict, init=False)

    def update(self) -> None:
        """Open LevelDB's new files, and close the files that it has deleted.

        This can be slow, because closing a deleted file frees its disk blocks.
        """
        wanted = self._wanted()
        for path in wanted - self._descriptors.keys():
            # Opening fails if LevelDB has just deleted the file, or if the process is out of file
            # descriptors.
            with suppress(OSError):
                self._descriptors[path] = os.open(path, os.O_RDONLY)
        for path in self._descriptors.keys() - wanted:
            os.close(self._descriptors.pop(path))

    def close(self) -> None:
        while self._descriptors:
            os.close(self._descriptors.popitem()[1])

    def _wanted(self) -> set[Path]:
        ranks = {}
        for path in self._path.glob("[0-9]*.l*"):  # .ldb and .log
            with suppress(FileNotFoundError, ValueError):
                ranks[path] = path.stat().st_size >= LARGE_BYTES, int(path.stem)
        return set(nlargest(FILES_MAX, ranks, key=ranks.__getitem__))
