"""Reloads certificates when their files change, and defines when to warn about expiry."""

import os
from collections.abc import Callable
from contextlib import suppress

from uring.utils.inputs.files import expand

EXPIRY_WARNING_DAYS = 14
"""Logs, ``uring doctor`` and alert rules warn this many days before a certificate expires."""


def file_versions(*files: str | None) -> list[object]:
    """Return a value that changes whenever one of the files is written or replaced."""
    versions: list[object] = []
    for file in filter(None, files):
        try:
            found = os.stat(expand(file))
        except OSError:
            versions.append(None)
        else:
            versions.append((found.st_ino, found.st_size, found.st_ctime_ns))
    return versions


class Renewable[T]:
    """Caches the result of ``load``, and reloads it when one of the files changes.

    If the first load raises ValueError, the error propagates.  If a reload does, the previous
    result stays in use, because a new certificate may be in place while its key is not yet.
    """

    def __init__(self, load: Callable[[], T], *files: str | None) -> None:
        self._load = load
        self._files = files
        self._versions = file_versions(*files)
        self._loaded = load()

    def current(self) -> T:
        versions = file_versions(*self._files)
        if versions != self._versions:
            with suppress(ValueError):
                self._loaded = self._load()
                self._versions = versions
        return self._loaded
