"""The reasons against creating a cluster, and the file that reports overruled ones to the doctor.

The file is written before the cluster exists.  The node then adds the cluster's ID to its name, so
it stops counting once any release has restored a backup.
"""

from __future__ import annotations

from ast import literal_eval
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from attrs import frozen

from uring.utils.system.durable_files import replace_file, sync_directory

CLUSTER = "\0"
"""Stands for the empty cluster's short ID in a way back.  No path or argument can contain it."""
_NAME = "started-empty"


@frozen
class Objection:
    fact: str
    ways: Sequence[tuple[str, str]]
    """The ways to the data.  Each has a purpose, and a command that may be empty."""
    preparation: str = ""
    """The command without which an empty cluster would have no healthy backups."""
    always_refuses: bool = False
    ways_back: Sequence[tuple[str, str]] = ()
    """The ways to the data once an empty cluster has issued higher fencing tokens."""


def file_of(folder: Path, cluster: str) -> Path:
    return folder / f"{_NAME}-{cluster[:8]}"


def note_overruled(folder: Path, objections: Sequence[Objection]) -> None:
    """Note the objections to the cluster that is about to be created.  Raises OSError."""
    if objections:
        content = [[each.fact, each.ways_back, each.preparation] for each in objections]
        # Our JSON encoders reject paths that are not UTF-8.
        replace_file(folder / _NAME, ascii(content).encode())
    else:
        (folder / _NAME).unlink(missing_ok=True)


def assign_to_cluster(folder: Path, cluster: str) -> None:
    with suppress(OSError):  # usually, there was no objection
        (folder / _NAME).rename(file_of(folder, cluster))
        sync_directory(folder)


def read_overruled(file: Path) -> list[Objection]:
    """Return the objections in ``file``, or none if it is unreadable or damaged."""
    with suppress(OSError, SyntaxError, TypeError, ValueError):
        return [
            Objection(fact, [], preparation, ways_back=[(why, command) for why, command in ways])
            for fact, ways, preparation in literal_eval(file.read_text("ascii"))
        ]
    return []
