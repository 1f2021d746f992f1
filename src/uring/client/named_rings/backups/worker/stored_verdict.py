"""Finds the verdict that the worker's disk is a copy, without reaching the backup."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from uring.client.named_rings.backups.options import MEMORY_NAME
from uring.client.named_rings.backups.records import DiskSequence, Header, unseal
from uring.client.named_rings.folders.root import sequence_path
from uring.core.recipes.stored_json import decode


def find_verdict(root: str, directory: str, worker: str) -> str:
    """Return the file that has a verdict about the worker's current backup, or "".  It blocks."""
    with suppress(OSError):
        if (header := decode(Header, Path(directory, MEMORY_NAME).read_bytes())) is not None:
            path = sequence_path(root, header.id)
            found = unseal(DiskSequence, Path(path).read_bytes())
            if found is not None and found.worker == worker and found.overtaken_at is not None:
                return path
    return ""
