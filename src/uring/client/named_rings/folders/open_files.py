"""Finds the files that this process has open for writing.

It opens none of them, because closing a file releases all of the process's POSIX locks on it.
"""

from __future__ import annotations

import fcntl
import os
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path

DESCRIPTOR_FOLDERS = ("/proc/self/fd", "/dev/fd")
MAPS = "/proc/self/maps"
PROBED_MAX = 1 << 16
"""How many descriptors are tried on a system that does not list them."""
_STANDARD_STREAMS = 3
_SHARED_WRITABLE = re.compile(rb"w[-x]s \w+ \w+:\w+ \d+ +(.*)")


def find_open_file(files: Mapping[str, os.stat_result]) -> str | None:
    """Return one of ``files`` that this process can change through a descriptor or a mapping."""
    return next(chain(_opened(files), _mapped(files)), None) if files else None


def _opened(files: Mapping[str, os.stat_result]) -> Iterator[str]:
    paths = {(status.st_dev, status.st_ino): path for path, status in files.items()}
    for descriptor in _descriptors():
        with suppress(OSError):  # it is not open
            status = os.fstat(descriptor)
            path = paths.get((status.st_dev, status.st_ino))
            if path and fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_WRONLY | os.O_RDWR):
                yield path


def _descriptors() -> Iterable[int]:
    for folder in DESCRIPTOR_FOLDERS:
        with suppress(OSError):
            names = os.listdir(folder)
            if len(names) > _STANDARD_STREAMS:  # by default, FreeBSD lists only those
                return map(int, names)
    limit = os.sysconf("SC_OPEN_MAX")
    return range(limit if 0 < limit < PROBED_MAX else PROBED_MAX)


def _mapped(files: Mapping[str, os.stat_result]) -> Iterator[str]:
    """Find the mappings whose descriptor was closed.  Python's ``mmap`` keeps one by default."""
    try:
        maps = Path(MAPS).read_bytes()
    except OSError:
        return
    # The path identifies the file, because btrfs and overlayfs show another device here.
    for name in _SHARED_WRITABLE.findall(maps):
        path = os.fsdecode(name.replace(rb"\012", b"\n"))
        if path in files:
            yield path
