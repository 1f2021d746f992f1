"""The log file of a daemon, which may change its user."""

import os

from uring.utils.reactor.twistd_hooks import AppendingLogFile
from uring.utils.system.file_checks import exists


class NodeLog(AppendingLogFile):
    is_new = False
    """Whether this process has created the file."""

    @classmethod
    def at(cls, path: str) -> NodeLog:
        """Raises OSError."""
        is_new = not exists(path, follow_symlinks=False)
        log: NodeLog = cls.fromFullPath(path)
        log.is_new = is_new
        return log

    def give_to(self, uid: int) -> None:
        """A file of root's could not be rotated once twistd has changed its user."""
        if self.is_new and not os.geteuid():
            os.fchown(self.file.fileno(), uid, -1)
