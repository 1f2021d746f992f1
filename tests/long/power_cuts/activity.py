"""Reads from a node's data directory what the node is doing."""

import os
import re
from contextlib import suppress
from pathlib import Path

from uring.raft_node.store.snapshots import DATABASE, DATABASE_NEW, DATABASE_OLD

TAIL_BYTES = 1 << 16
_COMPACTION = re.compile(rb"Compacting \d+@\d+ \+ \d+@\d+ files|compacted to:|Compaction error")


def compaction(data: Path) -> str:
    """Return LevelDB's description of the compaction that it has begun and not finished, or ""."""
    with suppress(FileNotFoundError), (data / DATABASE / "LOG").open("rb") as log:
        log.seek(max(0, log.seek(0, os.SEEK_END) - TAIL_BYTES))
        events = _COMPACTION.findall(log.read())
        if events and events[-1].startswith(b"Compacting"):
            return events[-1].decode()
    return ""


def reception(data: Path, least_bytes: float) -> str:
    """Describe the snapshot of which at least ``least_bytes`` have arrived, or return ""."""
    size = 0
    with suppress(FileNotFoundError):  # the node renames the folder, and deletes files in it
        size = sum(each.stat().st_size for each in os.scandir(data / DATABASE_NEW))
    return f"{size / 1e6:.0f} MB of a snapshot received" if size > least_bytes else ""


def installation(data: Path) -> str:
    """Describe the replacement of the database by a snapshot, or return ""."""
    return "installing a snapshot" if (data / DATABASE_OLD).exists() else ""
