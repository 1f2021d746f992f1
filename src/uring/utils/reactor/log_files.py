"""Finds the file behind a log observer that ``twist`` or ``twistd`` has created."""

from typing import Any

from twisted.logger import FileLogObserver, FilteringLogObserver


def file_observer(observer: Any) -> FileLogObserver | None:
    """Unwrap any filters around ``observer``, and return it if it writes to a file."""
    while isinstance(observer, FilteringLogObserver):
        observer = observer._observer
    return observer if isinstance(observer, FileLogObserver) else None


def is_terminal(observer: FileLogObserver) -> bool:
    isatty = getattr(observer._outFile, "isatty", lambda: False)  # twistd's LogFile lacks isatty
    return bool(isatty())
