"""The record that ``uring ring restore`` leaves in its target.

``examples/adopt.py`` reads and writes it too.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from uring.core.recipes.stored_json import Stored

RESTORED_NAME = ".restored.json"


class Restored(Stored, frozen=True):
    activity: str | None = None
    """Identifies the last progress that the backup had at that time."""
    size: int = 0
    """The size of the ring that the files are divided for.  0.13.0 did not record it."""
    vnodes: tuple[int, ...] = ()
    """The restored vnodes, including the empty ones, which have no folder."""

    @classmethod
    def read(cls, root: str) -> Restored | None:
        with suppress(FileNotFoundError):
            return cls.decode(Path(root, RESTORED_NAME).read_bytes())
        return None
