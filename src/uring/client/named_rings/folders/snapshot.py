"""Notices whether anything writes to a folder while it is being read."""

from __future__ import annotations

import os
import re
import stat
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path

from uring.client.named_rings.errors import FilesInUse
from uring.client.named_rings.folders.tree import shown, walk
from uring.utils.system.descriptors import is_writable, possibly_open

TICK_SECONDS = 0.02
"""Two changes within this time can get the same timestamp."""
_SECOND_NS = 10**9
MAPS = "/proc/self/maps"
_SHARED_WRITABLE = re.compile(rb"w[-x]s \w+ \w+:\w+ \d+ +(.*)")


def version_of(status: os.stat_result) -> tuple[int, ...]:
    # A program can restore a file's mtime, but not its ctime.
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def find_change(
    before: dict[str, os.stat_result], after: dict[str, os.stat_result]
) -> tuple[str, str] | None:
    """Return a path and what has happened to it.  A file takes precedence over its folder."""
    if appeared := after.keys() - before.keys():
        return max(appeared), "appeared"
    for path, status in reversed(before.items()):
        if path not in after:
            return path, "vanished"
        if version_of(status) != version_of(after[path]):
            return path, "changed"
    return None


def wait_for_next_tick(statuses: Iterable[os.stat_result]) -> None:
    """Return once any further change of these files is sure to alter a timestamp."""
    newest_ns = max((status.st_ctime_ns for status in statuses), default=0)
    has_fractions = newest_ns % _SECOND_NS != 0
    tick = TICK_SECONDS if has_fractions else 1 + TICK_SECONDS
    left = newest_ns / _SECOND_NS + tick - time.time()
    if left > 0:
        time.sleep(min(left, tick))


class Snapshot:
    """The status of everything in a folder.  The checks raise FilesInUse."""

    def __init__(self, folder: str) -> None:
        self.folder = folder
        self.entries = dict(walk(folder))

    def find_open_file(self) -> str | None:
        entries = self.entries.items()
        return find_open_file({path: it for path, it in entries if stat.S_ISREG(it.st_mode)})

    def check_closed(self) -> None:
        if path := self.find_open_file():
            raise self._watched(FilesInUse.of_open_file(shown(path)))

    def check_unchanged(self) -> None:
        if change := find_change(self.entries, Snapshot(self.folder).entries):
            raise self.changed(*change)

    def changed(self, path: str, event: str) -> FilesInUse:
        text = (
            f"{shown(path)} has {event} while the vnode was being copied; stop the thread or the "
            "program that writes there"
        )
        return self._watched(FilesInUse(text))

    def _watched(self, error: FilesInUse) -> FilesInUse:
        error.is_quiet = _Watch(self).is_quiet
        return error


class _Watch:
    def __init__(self, snapshot: Snapshot) -> None:
        self._latest = snapshot

    def is_quiet(self) -> bool:
        previous = self._latest
        self._latest = Snapshot(previous.folder)
        change = find_change(previous.entries, self._latest.entries)
        return not (change or self._latest.find_open_file())


def expose_mapped_writes(descriptor: int) -> None:
    """Make the next write through any process's mapping of a file change its timestamps.

    Only the first write to a clean page does so, and a sync makes all pages clean.
    """
    with suppress(OSError):  # files must still be able to leave a failing disk
        os.fsync(descriptor)


def find_open_file(files: Mapping[str, os.stat_result]) -> str | None:
    """Return one of ``files`` that this process can change through a descriptor or a mapping."""
    # Open none of them: closing a file releases all of the process's POSIX locks on it.
    return next(chain(_opened(files), _mapped(files)), None) if files else None


def is_open(status: os.stat_result) -> bool:
    """Return whether this process has any descriptor of a file."""
    for descriptor in possibly_open():
        with suppress(OSError):  # it is not open
            if os.path.samestat(os.fstat(descriptor), status):
                return True
    return False


def _opened(files: Mapping[str, os.stat_result]) -> Iterator[str]:
    paths = {(status.st_dev, status.st_ino): path for path, status in files.items()}
    for descriptor in possibly_open():
        with suppress(OSError):  # it is not open
            status = os.fstat(descriptor)
            path = paths.get((status.st_dev, status.st_ino))
            if path and is_writable(descriptor):
                yield path


def _mapped(files: Mapping[str, os.stat_result]) -> Iterator[str]:
    """Find the mappings whose descriptor was closed.  Python's ``mmap`` keeps one by default."""
    return (path for path in mapped_paths() if path in files)


def mapped_paths() -> Iterator[str]:
    """Yield the files that this process can change through a shared mapping."""
    try:
        maps = Path(MAPS).read_bytes()
    except OSError:
        return
    # The path identifies the file, because btrfs and overlayfs show another device here.
    for name in _SHARED_WRITABLE.findall(maps):
        yield os.fsdecode(name.replace(rb"\012", b"\n"))
