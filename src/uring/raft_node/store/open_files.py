"""Keeps LevelDB's files open, so that deleting them does not stop the node.

LevelDB 1.22 deletes old files while it holds the mutex that every read needs.  Freeing the blocks
of the tables of one merge can take a second, above all on a file system that discards them at once.
Of a file that is still open, only the name is deleted.  Its blocks are freed when it is closed.
"""

from __future__ import annotations

import os
from contextlib import suppress
from heapq import nlargest
from pathlib import Path

from attrs import define, field

FILES_MAX = 64
"""The limit for the open files.  The newest ones are kept, because LevelDB deletes them soonest."""
LARGE_BYTES = 4 << 20
"""A file of this size comes from a flush, and takes precedence.  A merge writes smaller ones."""


@define(eq=False)
class HeldFiles:
    """The tables and write-ahead logs of one database.  Only one thread at a time may use it."""

    _path: Path
    _descriptors: dict[Path, int] = field(factory=dict, init=False)

    def update(self) -> None:
        """Open the files that are new, and free those that were deleted, which may take long."""
        wanted = self._wanted()
        for path in wanted - self._descriptors.keys():
            with suppress(OSError):  # it was deleted meanwhile, or no descriptor is free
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
