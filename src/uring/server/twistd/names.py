"""Shares twistd's default file names among the nodes of one directory."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import count
from typing import IO, Any

from uring.utils.system.file_locks import try_lock

DEFAULT = "twistd"


def stems(node_id: int) -> Iterator[str]:
    """Yield a node's names in order of preference.  Nodes of two clusters can have the same ID."""
    yield DEFAULT
    yield f"{DEFAULT}-{node_id}"
    for number in count(2):
        yield f"{DEFAULT}-{node_id}-{number}"


def claim(file: IO[Any]) -> bool:
    """Return False if another node uses the file.  The claim lasts until the file is closed.

    It survives a daemon's forks, and decides between nodes that start at the same moment.
    """
    try:
        return try_lock(file.fileno())
    except OSError:  # the file system has no locks
        return True
