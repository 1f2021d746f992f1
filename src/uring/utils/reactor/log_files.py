"""Finding the file behind an observer that ``twist`` or ``twistd`` has created."""

from __future__ import annotations

from typing import Any

from twisted.logger import FileLogObserver, FilteringLogObserver


def file_observer(observer: Any) -> FileLogObserver | None:
    """Return the observer that writes to a file, also if filters stand before it."""
    while isinstance(observer, FilteringLogObserver):
        observer = observer._observer
    return observer if isinstance(observer, FileLogObserver) else None


def is_terminal(observer: FileLogObserver) -> bool:
    isatty = getattr(observer._outFile, "isatty", lambda: False)  # twistd's LogFile has none
    return bool(isatty())
