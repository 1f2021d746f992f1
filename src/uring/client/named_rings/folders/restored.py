"""The record that ``uring ring restore`` leaves in its target."""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path

from uring.core.recipes.stored_json import Stored

RESTORED_NAME = ".restored.json"


class Restored(Stored, frozen=True):
    activity: str
    """Identifies the last progress that the backup had at that time."""

    @classmethod
    def read(cls, root: str) -> Restored | None:
        with suppress(FileNotFoundError):
            return cls.decode(Path(root, RESTORED_NAME).read_bytes())
        return None
