"""The errors of named rings, their storage and its file backup."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any

from uring.errors import Conflict

if TYPE_CHECKING:
    from uring.client.results import Owner

_SHOWN_LENGTH = 120


def shown(path: str) -> str:
    """Shorten a path to its end, so that a message of limited length has room for the cause."""
    text = repr(path)[1:-1]
    return text if len(text) <= _SHOWN_LENGTH else f"...{text[-_SHOWN_LENGTH:]}"


class NotOwner(Conflict):
    """Another worker owns the vnode, so send the request there.

    :ivar owner: The :class:`Owner` of the vnode.  It is never None.
    """

    def __init__(self, owner: Owner) -> None:
        super().__init__(f"vnode {owner.number} belongs to the worker {owner.name!r}")
        self.owner = owner

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), (self.owner,)


class JoinRefused(Conflict):
    """The ring refuses this directory until an operator acts, so the worker stops trying."""


class StorageRefused(OSError):
    """``FolderStorage`` refuses a call.  The message says why, so no traceback is logged."""


class BackupError(Exception):
    """A backup cannot be made or restored.  The message says what to do."""

    is_full = False
    """Whether the backup has no room for what was written."""


class VolumeFull(BackupError):
    is_full = True


class DamagedBackup(BackupError):
    """A file of the backup is missing, or is not what was written."""


class NewerManifest(DamagedBackup):
    """A newer uring has written this index of a vnode's backup, so it cannot be read here.

    Unlike a damaged manifest, it must not be skipped in favour of an older one.
    """

    def __init__(self, path: str, number: int) -> None:
        super().__init__(f"the manifest {shown(path)} is from a newer uring; upgrade this one")
        self.number = number


class LoadRefused(BackupError):
    """An order cannot be carried out, and waiting will not change that."""


class Overtaken(BackupError):
    def __init__(self) -> None:
        super().__init__("another process has changed its backup during the pass")


class CopiedDisk(BackupError):
    """The worker's disk may be a snapshot or a clone.  ``steps`` tell the operator what to do."""

    def __init__(self, message: str, steps: Iterable[str]) -> None:
        super().__init__(message)
        self.steps = tuple(step.encode(errors="replace").decode() for step in steps)


class BucketError(BackupError):
    """A request to the backup's bucket has failed.  That does not mean that anything is damaged."""

    def __init__(
        self,
        message: str,
        status: int = 0,
        code: str = "",
        is_temporary: bool = False,
        is_full: bool = False,
    ) -> None:
        super().__init__(message)
        self.status = status
        self.code = code
        self.is_temporary = is_temporary
        self.is_full = is_full


class DamagedCopy(StorageRefused, ValueError):
    """The files that have arrived are not those that the sender has."""


class FilesInUse(StorageRefused):
    """A vnode cannot be sent consistently, because something still writes to its files."""

    is_quiet: Callable[[], bool] | None = None
    """A blocking function that returns whether the files are unchanged since its last call."""

    @classmethod
    def of_open_file(cls, path: str) -> FilesInUse:
        return cls(
            f"this process has {path} open for writing; close it before its request, its key's "
            "lifespan or its serving block ends"
        )

    def __reduce__(self) -> tuple[Any, ...]:
        return type(self), self.args
