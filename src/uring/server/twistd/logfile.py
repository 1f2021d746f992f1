"""Gives each daemon its own log file, and lets logrotate rotate it."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterable
from pathlib import Path

from twisted.python.logfile import LogFile

from uring.server.twistd.names import claim


class NodeLog(LogFile):
    is_new = False
    """Whether this process has created the file."""

    @classmethod
    def at(cls, path: str) -> NodeLog:
        """Raises OSError."""
        is_new = not os.path.lexists(path)
        log: NodeLog = cls.fromFullPath(path)
        log.is_new = is_new
        return log

    @classmethod
    def first_free(cls, stems: Iterable[str]) -> NodeLog:
        """Open the first of these files that no other node writes to.  Raises OSError."""
        for path in (f"{stem}.log" for stem in stems):
            if Path(path).exists() and not os.access(path, os.W_OK):  # another user's
                continue
            log = cls.at(path)
            if claim(log._file):
                return log
            log.close()
        raise AssertionError("the names never end")

    def _openFile(self) -> None:
        super()._openFile()
        # Otherwise, logrotate's copytruncate would leave a hole before the next line.
        fcntl.fcntl(self._file, fcntl.F_SETFL, os.O_APPEND)
        claim(self._file)

    def reopen(self) -> None:
        """Raise OSError if that is impossible, and then keep writing to the previous file."""
        previous = self._file
        self._openFile()
        previous.close()
        claim(self._file)

    def give_to(self, uid: int) -> None:
        """A file of root's could not be rotated once twistd has changed its user."""
        if self.is_new and not os.geteuid():
            os.fchown(self._file.fileno(), uid, -1)
