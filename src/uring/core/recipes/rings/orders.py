"""An operator's order to load a vnode from the file backup."""

from typing import Annotated, Literal

from msgspec import Meta, Struct

ORDER_STEP = 2
"""An order skips a generation, because an owner may serve a copy from the previous one."""
LOAD_PROBLEM = "cannot load from the backup"
"""The beginning of a worker's report on a failed load."""
REPLACED_NAME = ".replaced"
"""The folder in a storage's root with the files that loads have set aside."""
REPLACED_MAX = 1024
"""How many of its subfolders a worker lists at a time."""
type FilePatterns = Annotated[
    tuple[Annotated[str, Meta(min_length=1, max_length=1000)], ...], Meta(max_length=100)
]


class Order(Struct, frozen=True, array_like=True, gc=False):
    """An operator's order to load a vnode from the backup with the ID ``backup``."""

    backup: str
    kind: Literal["load", "replace", "rollback"] = "load"
    """Any worker can "load".  The others stay with the owner, which has the vnode's files.

    "replace" is for a ring that has started empty, so a forced recovery does not cancel it.
    """
    manifest: int = 0
    """0 for the newest."""
    files: tuple[str, ...] = ()
    """The patterns of the only files to replace, if any."""
    skips_damaged: bool = False
    is_cancelled: bool = False
    """Only the owner knows whether its swap has begun, so it also ends a cancelled order."""
    complete_at: float | None = None
    """The Unix time before which the newest state must have every write, as the command has shown.

    A copy of a backup has the same ID, so only this tells an older one.  It does not apply to a
    pinned ``manifest``.
    """
    written_at: float | None = None
    """The time of a rollback's ``manifest``.  A copy of the backup can reuse its number."""
    keeps_sets: bool = False
    """Whether the worker refuses to separate a file from its companion, such as its log."""
