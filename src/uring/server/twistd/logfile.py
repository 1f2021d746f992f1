"""Gives each daemon its own log file."""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path

from uring.server.twistd.names import claim
from uring.utils.reactor.twistd_hooks import AppendingLogFile


class NodeLog(AppendingLogFile):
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
            if claim(log.file):
                return log
            log.close()
        raise AssertionError("the names never end")

    def on_open(self) -> None:
        claim(self.file)

    def give_to(self, uid: int) -> None:
        """A file of root's could not be rotated once twistd has changed its user."""
        if self.is_new and not os.geteuid():
            os.fchown(self.file.fileno(), uid, -1)
