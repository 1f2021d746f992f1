"""Inspects files that other programs may be creating, changing or deleting meanwhile.

Moves and backups both read a vnode's folder without the program's help.  So they must tolerate
files that vanish, notice a write that would tear their copy, and leave holes as they are.
"""

import errno
import os
import re
import stat
import time
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import chain
from pathlib import Path

from uring.client.named_rings.errors import FilesInUse, shown
from uring.utils.system.descriptors import is_writable, possibly_open
from uring.utils.system.durable_files import sync_directory

# -- listing and deleting folders ------------------------------------------------------------------

LITESTREAM_SUFFIX = "-litestream"
"""Litestream keeps its metadata for the database NAME in the folder .NAME-litestream."""
SQLITE_HEADER = b"SQLite format 3\0"
SQLITE_SUFFIXES = ("-wal", "-shm", "-journal")
"""SQLite appends these to a database's name for its sidecar files."""
_REMOVAL_PASSES = 3


class UnsupportedFile(OSError):
    pass


def database_of(name: str) -> str | None:
    """Return the database of which ``name`` would be a sidecar file."""
    return name.rpartition("-")[0] if name.endswith(SQLITE_SUFFIXES) else None


def has_folder(folder: str) -> bool:
    """Return whether ``folder`` exists.  Raises UnsupportedFile if something else is there."""
    try:
        _check_kind(folder, os.lstat(folder), may_be_file=False)
    except FileNotFoundError:
        return False
    return True


def is_incidental(name: str) -> bool:
    """Return whether a name does not count as content: a hidden file, or ``lost+found``."""
    return name.startswith(".") or name == "lost+found"


def walk(folder: str) -> Iterator[tuple[str, os.stat_result]]:
    """Yield ``folder`` and everything in it, parents first.  Raises UnsupportedFile."""
    pending = [folder]
    while pending:
        path = pending.pop()
        try:
            status = os.lstat(path)
            names = os.listdir(path) if stat.S_ISDIR(status.st_mode) else []
        except FileNotFoundError:
            continue
        pending += (os.path.join(path, name) for name in sorted(names, reverse=True))
        _check_kind(path, status, may_be_file=path != folder)
        yield path, status


def _check_kind(path: str, status: os.stat_result, may_be_file: bool) -> None:
    if not (stat.S_ISDIR(status.st_mode) or (may_be_file and stat.S_ISREG(status.st_mode))):
        kind = "a symbolic link" if stat.S_ISLNK(status.st_mode) else "a special file"
        if stat.S_ISREG(status.st_mode):
            kind = "a file in the place of a vnode's folder"
        raise UnsupportedFile(
            f"{shown(path)} is {kind}, which FolderStorage cannot move; remove it"
        )


def has_files(folder: str) -> bool:
    return any(stat.S_ISREG(status.st_mode) for _, status in walk(folder))


def remove_folder(folder: str) -> None:
    """Delete a folder, but give up without an error if another program keeps adding files.

    Raises UnsupportedFile if it finds a symbolic link or a special file.

    The caller must sync the folder's parent.
    """
    for _ in range(_REMOVAL_PASSES):
        _remove_entries(dict(walk(folder)))
    for path, status in walk(folder):
        if stat.S_ISDIR(status.st_mode):
            with suppress(FileNotFoundError):
                sync_directory(path)


def _remove_entries(entries: dict[str, os.stat_result]) -> None:
    folders = [path for path, status in entries.items() if stat.S_ISDIR(status.st_mode)]
    for path in folders:
        if not entries[path].st_mode & stat.S_IWUSR:
            os.chmod(path, stat.S_IRWXU)
    # Short names go first, so that no backup tool finds a database without its log.
    for path in sorted(entries.keys() - folders, key=len):
        with suppress(FileNotFoundError):
            os.unlink(path)
    for path in reversed(folders):
        try:
            os.rmdir(path)
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.ENOTEMPTY, errno.EEXIST):
                raise


# -- noticing writes -------------------------------------------------------------------------------

TICK_SECONDS = 0.02
"""The assumed resolution of file timestamps: two writes within this time can get the same one."""
_SECOND_NS = 10**9
MAPS = "/proc/self/maps"
_SHARED_WRITABLE = re.compile(rb"w[-x]s \w+ \w+:\w+ \d+ +(.*)")


def version_of(status: os.stat_result) -> tuple[int, ...]:
    # A program can restore a file's mtime, but not its ctime.
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def find_change(
    before: dict[str, os.stat_result], after: dict[str, os.stat_result]
) -> tuple[str, str] | None:
    """Return a path that differs between two listings, and a verb for how, or None."""
    # Files are preferred to the folders that contain them.
    if appeared := after.keys() - before.keys():
        return max(appeared), "appeared"
    for path, status in reversed(before.items()):
        if path not in after:
            return path, "vanished"
        if version_of(status) != version_of(after[path]):
            return path, "changed"
    return None


def wait_for_next_tick(statuses: Iterable[os.stat_result]) -> None:
    """Return once any further change of these files is sure to alter a timestamp."""
    newest_ns = max((status.st_ctime_ns for status in statuses), default=0)
    has_fractions = newest_ns % _SECOND_NS != 0
    tick = TICK_SECONDS if has_fractions else 1 + TICK_SECONDS
    left = newest_ns / _SECOND_NS + tick - time.time()
    if left > 0:
        time.sleep(min(left, tick))


class Snapshot:
    """The status of everything in a folder at one moment, to notice later changes."""

    def __init__(self, folder: str) -> None:
        self.folder = folder
        self.entries = dict(walk(folder))

    def find_open_file(self) -> str | None:
        entries = self.entries.items()
        return find_open_file({path: it for path, it in entries if stat.S_ISREG(it.st_mode)})

    def check_closed(self) -> None:
        if path := self.find_open_file():
            raise self._watched(FilesInUse.of_open_file(shown(path)))

    def check_unchanged(self) -> None:
        if change := find_change(self.entries, Snapshot(self.folder).entries):
            raise self.changed(*change)

    def changed(self, path: str, event: str) -> FilesInUse:
        text = (
            f"{shown(path)} has {event} while the vnode was being copied; stop the thread or the "
            "program that writes there"
        )
        return self._watched(FilesInUse(text))

    def _watched(self, error: FilesInUse) -> FilesInUse:
        error.is_quiet = _Watch(self).is_quiet
        return error


class _Watch:
    def __init__(self, snapshot: Snapshot) -> None:
        self._latest = snapshot

    def is_quiet(self) -> bool:
        previous = self._latest
        self._latest = Snapshot(previous.folder)
        change = find_change(previous.entries, self._latest.entries)
        return not (change or self._latest.find_open_file())


def expose_mapped_writes(descriptor: int) -> None:
    """Sync a file, so that the next write through any process's mmap changes its timestamps.

    Only the first write to a clean page changes them, and a sync makes all pages clean.
    """
    with suppress(OSError):  # files must still be able to leave a failing disk
        os.fsync(descriptor)


def find_open_file(files: Mapping[str, os.stat_result]) -> str | None:
    """Return one of ``files`` that this process can change through a descriptor or a mapping."""
    # Open none of them: closing a file releases all of the process's POSIX locks on it.
    return next(chain(_opened(files), _mapped(files)), None) if files else None


def is_open(status: os.stat_result) -> bool:
    for descriptor in possibly_open():
        with suppress(OSError):  # it is not open
            if os.path.samestat(os.fstat(descriptor), status):
                return True
    return False


def _opened(files: Mapping[str, os.stat_result]) -> Iterator[str]:
    paths = {(status.st_dev, status.st_ino): path for path, status in files.items()}
    for descriptor in possibly_open():
        with suppress(OSError):  # it is not open
            status = os.fstat(descriptor)
            path = paths.get((status.st_dev, status.st_ino))
            if path and is_writable(descriptor):
                yield path


def _mapped(files: Mapping[str, os.stat_result]) -> Iterator[str]:
    return (path for path in mapped_paths() if path in files)


def mapped_paths() -> Iterator[str]:
    """Yield the files that this process can change through a shared mapping."""
    try:
        maps = Path(MAPS).read_bytes()
    except OSError:
        return
    # The path identifies the file, because btrfs and overlayfs show another device here.
    for name in _SHARED_WRITABLE.findall(maps):
        yield os.fsdecode(name.replace(rb"\012", b"\n"))


# -- the holes of sparse files ---------------------------------------------------------------------

_STAT_BLOCK_BYTES = 512


def used_bytes(status: os.stat_result) -> int:
    return status.st_blocks * _STAT_BLOCK_BYTES


def is_dense(status: os.stat_result) -> bool:
    return used_bytes(status) >= status.st_size


def find_extents(descriptor: int, start: int, stop: int) -> Iterator[tuple[int, int]]:
    """Yield the start and the end of each range between two offsets that is not a hole."""
    end = start
    while end < stop:
        try:
            start = os.lseek(descriptor, end, os.SEEK_DATA)
            if start >= stop:
                return
            end = os.lseek(descriptor, start, os.SEEK_HOLE)
        except (OSError, AttributeError) as error:
            is_rest_a_hole = isinstance(error, OSError) and error.errno == errno.ENXIO
            if not is_rest_a_hole:  # this system cannot find holes
                yield end, stop
            return
        yield start, min(end, stop)
