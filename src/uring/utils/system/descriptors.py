"""Finds the file descriptors of this process.  The functions need POSIX."""

import os
from collections.abc import Iterable
from contextlib import suppress

DESCRIPTOR_FOLDERS = ("/proc/self/fd", "/dev/fd")
PROBED_MAX = 1 << 16
"""How many descriptors are tried on a system that does not list them."""
_STANDARD_STREAMS = 3


def possibly_open() -> Iterable[int]:
    for folder in DESCRIPTOR_FOLDERS:
        with suppress(OSError):
            names = os.listdir(folder)
            if len(names) > _STANDARD_STREAMS:  # by default, FreeBSD lists only those
                return map(int, names)
    limit = os.sysconf("SC_OPEN_MAX")
    return range(limit if 0 < limit < PROBED_MAX else PROBED_MAX)


def is_writable(descriptor: int) -> bool:
    import fcntl

    return bool(fcntl.fcntl(descriptor, fcntl.F_GETFL) & (os.O_WRONLY | os.O_RDWR))


def close_inherited() -> None:
    """Close everything but the standard streams.

    In some builds of Python, ``os.closerange`` tries each number, and the limit can be a billion.
    """
    for descriptor in possibly_open():
        if descriptor >= _STANDARD_STREAMS:
            with suppress(OSError):
                os.close(descriptor)
