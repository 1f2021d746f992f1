"""The interface between a worker and the files that it loads from a backup."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from uring.core.recipes.rings import Order


class Load(NamedTuple):
    vnode: int
    token: int
    """Tells this order from an equal one, which may have found an earlier state."""
    order: Order


class BackupSource(Protocol):
    """All methods but :meth:`interrupt` block, and can raise BackupError or OSError."""

    def is_of_earlier_ring(self, lineages: frozenset[int]) -> bool:
        """Return whether the backup belongs to another ring of the same name."""

    def download(self, load: Load, upcoming: Sequence[Load], lineages: frozenset[int]) -> None:
        """Store the verified files durably, but hidden.  A restart discards them.

        ``upcoming`` has the loads that will probably follow.
        """

    def discard_download(self, vnode: int) -> None: ...

    def begin_swap(self, vnode: int, order: Order) -> None:
        """Commit to the download.  If this raises an error, the vnode's files are unchanged."""

    def finish_swap(self, vnode: int) -> None:
        """Durably set the vnode's files aside, and put the downloaded ones in their place.

        It can be repeated.  After a crash, a swap has either not begun, or is finished before the
        worker joins, or is in the link's ``unfinished_swaps``.
        """

    def has_files(self) -> bool:
        """Return whether any vnode has a file."""

    def list_replaced(self) -> list[tuple[int, str]]:
        """Return the vnode and the name of each folder with files that a swap has set aside."""

    def delete_replaced(self, name: str) -> None: ...

    def interrupt(self) -> None:
        """Make a call that waits for the backup fail, and release the child process."""

    def close(self) -> None:
        """Release everything until the next call.  No other call may be using the backup."""
