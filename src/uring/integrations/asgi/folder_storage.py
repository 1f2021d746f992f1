"""The asyncio version of ``FolderStorage``."""

import os
from collections.abc import AsyncIterator, Iterable
from contextlib import closing
from datetime import timedelta
from functools import partial
from pathlib import Path

from uring.client.named_rings.backup_hook import backup_hook_of
from uring.client.named_rings.storage import binder_of
from uring.client.ring_files.folders.storage import FolderStorage as BlockingFolderStorage
from uring.utils.runtime.asyncio import AsyncioRuntime
from uring.utils.runtime.thread_pool import ReusedThreads


class FolderStorage:
    """Like :class:`uring.client.sync.FolderStorage`, but for asyncio.  It works in threads.

    :param root: The folder that contains the vnodes' folders.
    :param backup: A bucket, as ``"s3://BUCKET/PREFIX"``, or an existing folder that all of the
        ring's workers share, for their backup.
    :param backup_interval: How often the worker looks for changed files, in seconds.  The default
        is 10 for a folder, and 60 for a bucket.
    :param backup_keep: How long the backup keeps earlier states, in seconds.  By default, that is
        one day, and seven days for the last state of each day while there is room.
    :param backup_exclude: Patterns for the files that are not backed up, such as ``["*.part"]``.
    :param backup_independent: Patterns for the files that are copied one by one, such as
        ``["*/uploads/*"]``.
    """

    def __init__(
        self,
        root: str | os.PathLike[str],
        *,
        backup: str | os.PathLike[str] | None = None,
        backup_interval: float | timedelta | None = None,
        backup_keep: float | timedelta | None = None,
        backup_exclude: Iterable[str] = (),
        backup_independent: Iterable[str] = (),
    ) -> None:
        self._blocking = BlockingFolderStorage(
            root,
            backup=backup,
            backup_interval=backup_interval,
            backup_keep=backup_keep,
            backup_exclude=backup_exclude,
            backup_independent=backup_independent,
        )
        self._uring_backup = backup_hook_of(self._blocking)
        self._bind_to_ring_worker = binder_of(self._blocking)
        runtime = AsyncioRuntime()
        # The loop's default executor could be busy with the application's work.
        threads = ReusedThreads(lambda run: runtime.start_thread(run, lambda *ended: None))
        self._to_thread = partial(runtime.to_thread, start=threads.run)

    def path(self, vnode: int) -> Path:
        """Return the folder of ``vnode``, and create it if necessary."""
        return self._blocking.path(vnode)

    async def dump(self, vnode: int) -> AsyncIterator[bytes]:
        """Yield the vnode's files, in pieces of about 1 MiB."""
        with closing(self._blocking.dump(vnode)) as pieces:
            while piece := await self._to_thread(partial(next, pieces, b"")):
                yield piece

    async def load(self, vnode: int, piece: bytes) -> None:
        """Store a piece.  The files appear, and are durable, once the last piece is stored."""
        await self._to_thread(partial(self._blocking.load, vnode, piece))

    async def drop(self, vnode: int) -> None:
        """Delete the vnode's folder."""
        await self._to_thread(partial(self._blocking.drop, vnode))

    async def has_data(self, vnode: int) -> bool:
        """Return whether the vnode has any file.  Empty folders do not count."""
        return await self._to_thread(partial(self._blocking.has_data, vnode))
