"""Notices that somebody has replaced or deleted the files of an open LevelDB database.

LevelDB creates and deletes most of its files at any time, but it changes CURRENT, the MANIFEST that
CURRENT names, and LOCK only while it opens the database.  And it deletes a write-ahead log only
after it has created one with a higher number.
"""

import os
import re
from contextlib import suppress
from pathlib import Path

from attrs import define, field

_CURRENT = "CURRENT"
_LOG = re.compile(r"(\d+)\.log")
_LISTINGS = 3


@define(eq=False)
class FixedFiles:
    """CURRENT, its MANIFEST and LOCK, as they were when the database had just been opened."""

    _path: Path
    _current: bytes
    """The content of CURRENT.  LevelDB does not keep it open, and some file systems renumber such
    files, or give a replacement the same number."""
    _open: dict[str, os.stat_result]
    """The files that LevelDB keeps open.  Closing a second descriptor of LOCK would unlock it."""
    _log: int = field(default=0, init=False)
    """The number of the write-ahead log that the last flush has begun."""

    @classmethod
    def of(cls, path: Path) -> FixedFiles:
        """Raises OSError."""
        current = (path / _CURRENT).read_bytes()
        names = (os.fsdecode(current.strip()), "LOCK")
        return cls(path, current, {name: os.stat(path / name) for name in names})

    def note_flush(self) -> None:
        with suppress(OSError):  # A lack of file descriptors must not fail the flush.
            self._log = max(self._log, self._newest_log())

    def are_in_place(self) -> bool:
        """Raises OSError, for example if one of the files is missing."""
        return self._are_the_same() and self._has_log()

    def _has_log(self) -> bool:
        # "rsync --update --delete" can keep all three files, and delete what a flush has added.
        log = self._log
        if not log or os.path.exists(self._path / f"{log:06}.log"):
            return True
        # A listing that overlaps a whole flush can miss both the old and the new log.
        return any(self._newest_log() >= log for _ in range(_LISTINGS))

    def _newest_log(self) -> int:
        found = map(_LOG.fullmatch, os.listdir(self._path))
        return max((int(each[1]) for each in found if each), default=0)

    def _are_the_same(self) -> bool:
        return (self._path / _CURRENT).read_bytes() == self._current and all(
            os.path.samestat(os.stat(self._path / name), stat) for name, stat in self._open.items()
        )
