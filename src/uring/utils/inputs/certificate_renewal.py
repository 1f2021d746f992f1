"""When to warn that a certificate will expire, and how a program notices its renewed files."""

from __future__ import annotations

import os
from collections.abc import Callable
from contextlib import suppress
from typing import Generic, TypeVar

from uring.utils.inputs.files import expand

T = TypeVar("T")

EXPIRY_WARNING_DAYS = 14
"""The log, the doctor and the alert rules warn of a certificate this long before it expires."""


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


class Renewable(Generic[T]):
    """The result of ``load``, which is called again when one of the files has changed.

    Raises the ValueError of the first call.  Later errors leave the previous result in use, because
    a certificate and its key are not replaced at the same instant.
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
