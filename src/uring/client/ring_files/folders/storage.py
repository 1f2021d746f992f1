"""A ring's storage that keeps each vnode's files in a folder."""

import os
from collections.abc import Generator, Iterable
from contextlib import suppress
from datetime import timedelta
from pathlib import Path

from uring.client.errors import InvalidType, InvalidValue
from uring.client.named_rings.storage import Binding, explaining_denial
from uring.client.ring_files.backups.hook import FileBackup
from uring.client.ring_files.backups.shared.options import (
    MIRRORS_NAME,
    check_backup_options,
    check_patterns,
)
from uring.client.ring_files.folders.dumping import Dumper
from uring.client.ring_files.folders.files import has_files, has_folder, remove_folder
from uring.client.ring_files.folders.loading import Loader, remove_leftovers
from uring.client.ring_files.folders.root import Root
from uring.client.ring_files.folders.space import add_cache
from uring.client.ring_files.folders.swapping import finish_swaps
from uring.utils.system.durable_files import sync_directory
from uring.utils.system.windows import refuse_windows
from uring.utils.system.working_directory import spelled


class FolderStorage:
    """A :class:`VnodeStorage` that keeps one folder for each vnode, and moves whatever is in it.

    Close a vnode's files before its ``serving`` blocks end.  A vnode stays with its owner while
    its files change or this process has one open for writing, or if it does not fit on the
    receiver's disk.  A folder with a symbolic link or a special file is neither moved nor deleted.
    If the root is lost or replaced under a running worker, it stops serving, and all methods raise
    OSError.

    Patterns are case-sensitive.  A file that matches both ``backup_exclude`` and
    ``backup_independent`` is excluded.  A database that is backed up always includes its log, and
    excluded files still move with their vnode.

    A move or a restore preserves only the permission bits of files and subfolders, and the files'
    modification times and holes.  The receiver's user becomes the owner, and can always read the
    files and search the subfolders.  Hard links become separate files.  Setuid, setgid and sticky
    bits, and extended attributes, are lost.  A move also preserves the permission bits of the
    vnode's own folder, unless that is empty.

    :param root: The folder that contains the vnodes' folders.  It records its worker, and refuses
        any other.  It must be on the same volume as ``directory``, but must not contain it.  If it
        is missing, it is created with mode 700.  To let other users in, create it yourself.
    :param backup: A bucket, as ``"s3://BUCKET/PREFIX"``, or an existing folder that all of the
        ring's workers share.  The worker backs up its vnodes there.  A bucket needs the extra
        ``s3``, and the usual ``AWS_`` variables.  The ring needs ``hold=True``, and the storage
        must not be behind a wrapper.
    :param backup_interval: How often the worker looks for changed files, in seconds.  The default
        is 10 for a folder, and 60 for a bucket.
    :param backup_keep: How long the backup keeps earlier states, in seconds.  By default, that is
        one day, and seven days for the last state of each day while there is room.
    :param backup_exclude: Patterns for the files that are not backed up, such as ``["*.part"]``.
        They are ``fnmatch`` patterns for the path in the vnode's folder, so ``*`` also matches
        ``/``.  A pattern that matches a folder applies to everything in it.
    :param backup_independent: Patterns for the files that need not be consistent with each other,
        such as ``["*/uploads/*"]``.  They are copied one by one, after the SQLite databases.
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
        refuse_windows("a ring's worker")
        if not isinstance(root, str | os.PathLike):
            raise InvalidType(f"root must be a string or a path, not {root!r}")
        if not os.fspath(root):
            raise InvalidValue("root must not be empty; name a folder on the data's volume")
        given = os.path.expanduser(os.fsdecode(root))
        path = os.path.realpath(given)
        patterns = check_patterns(backup_exclude, backup_independent)
        options = check_backup_options(path, backup, backup_interval, backup_keep, patterns)
        self._uring_backup = None if options is None else FileBackup(options)
        location = None if options is None else options.location
        # The names are mangled, because a program's subclass may have a ``_root`` of its own.
        self.__root = Root(path, spelled(given), location)
        self.__dumper = Dumper()
        self.__loader = Loader(self.__root, self.path)
        self.__synced: dict[str, Path] = {}
        """The vnodes' folders that are known to be durable, and so need no further sync."""

    def path(self, vnode: int) -> Path:
        """Return the folder of ``vnode``, and create it if necessary."""
        folder = self.__root.folder(vnode)
        self.__root.check()
        path = self.__synced.get(folder)
        # Each thread syncs by itself.  With a lock, one vnode's sync would delay all the others.
        if not has_folder(folder) or path is None:
            path = Path(folder)
            self.__root.create_folder(vnode)
            self.__synced[folder] = path
        return path

    def dump(self, vnode: int) -> Generator[bytes]:
        """Yield the vnode's files, in pieces of about 1 MiB.

        Raises OSError if a file changes meanwhile, or if this process has one open for writing.
        """
        self.__root.check()
        for piece in self.__dumper.dump(self.__root.folder(vnode)):
            self.__root.check()
            yield piece
        self.__root.check()

    def load(self, vnode: int, piece: bytes) -> None:
        """Store a piece.  The files appear, and are durable, once the last piece is stored.

        Raises OSError unless a twentieth of the disk, or 1 GB if that is less, would stay free.
        Also raises OSError if a file that is read back lacks the sender's size or checksum.

        That check reads through the operating system's cache, so it does not test the disk's
        medium.  It trusts the file systems about where a file's holes are.  If the receiver's file
        system cannot find holes, only the first 16 MiB of each hole are checked.
        """
        self.__loader.load(vnode, piece)

    def drop(self, vnode: int) -> None:
        """Delete the vnode's folder."""
        folder = self.__root.folder(vnode)
        self.__root.check()
        self.__loader.discard(vnode)
        self.__synced.pop(folder, None)
        remove_folder(folder)  # if the empty folder stayed, Litestream would miss a return
        with suppress(FileNotFoundError):  # an earlier call may have failed before this sync
            sync_directory(self.__root.path)

    def has_data(self, vnode: int) -> bool:
        """Return whether the vnode has any file.  Empty folders do not count."""
        self.__root.check()
        return has_files(self.__root.folder(vnode))

    def _bind_to_ring_worker(self, binding: Binding) -> None:
        with explaining_denial(self.__root.path):
            self.__root.bind(binding)
            binding.link.unfinished_swaps = finish_swaps(self.__root.path)
            remove_leftovers(self.__root.path)
        if binding.directory is None:
            return
        mirrors = os.path.join(binding.directory, MIRRORS_NAME)
        add_cache(mirrors)
        with suppress(OSError):  # a killed worker leaves them, and may have no backup now
            remove_folder(mirrors)
        if (hook := self._uring_backup) is not None:
            from uring.client.ring_files.backups.worker_process.load_source import FolderSource

            source = FolderSource(binding.ring, self.__root, hook.options, binding.directory)
            binding.link.source = source
