"""The interface through which a worker starts and stops its storage's file backup.

The backup's code imports this package, so this package cannot import it in turn.
"""

from abc import ABC, abstractmethod
from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:  # the backup's child process imports this module, but needs no worker
    from uring.client.named_rings.membership import Membership
    from uring.client.named_rings.resources import Resources

MEMORY_NAME = "backup.json"
"""The file in a worker's directory that records which backup it writes to."""
WRAPPED = (
    "a FolderStorage with backup= makes no backup behind a wrapper; pass it to the ring directly, "
    "or use a subclass"
)


class RunningBackup(Protocol):
    bucket: str
    """The bucket's URL, or "" if the backup is in a folder."""

    async def finish(self, seconds: float) -> None:
        """Back up the vnodes once more, for at most ``seconds``, before the worker exits."""

    async def close(self) -> None:
        """Stop, and return once nothing reads the vnodes' files any more."""


class BackupHook(ABC):
    """A storage's attribute ``_uring_backup``, through which the worker starts its file backup."""

    @abstractmethod
    def start(self, resources: Resources, membership: Membership) -> RunningBackup:
        """Start the file backup, after the worker's first join and before it serves any vnode."""


def backup_hook_of(storage: object) -> BackupHook | None:
    hook = getattr(storage, "_uring_backup", None)
    return hook if isinstance(hook, BackupHook) else None
