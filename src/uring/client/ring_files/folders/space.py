"""Keeps incoming vnodes from filling the disk, which the worker's own vnodes need."""

import os
from contextlib import suppress
from weakref import WeakValueDictionary

from uring.client.named_rings.errors import StorageRefused
from uring.client.ring_files.folders.files import used_bytes
from uring.utils.system.free_space import megabytes, spare_bytes, spare_inodes

_reservations: WeakValueDictionary[int, Reservation] = WeakValueDictionary()
"""The disk space that is promised to incoming vnodes, for all storages in this process."""
_caches: set[str] = set()


class NoSpace(StorageRefused):
    pass


class Reservation:
    """The disk space and the inodes that an incoming vnode needs, and how much it has used."""

    def __init__(self, root: str, is_exact: bool) -> None:
        self.size = 0
        self.entries = 0
        self.used_size = 0
        self.used_entries = 0
        self.device = os.stat(root).st_dev
        self._root = root
        self._needs = "the vnode needs" if is_exact else "the vnode needs at least"
        _reservations[id(self)] = self

    def release(self) -> None:
        _reservations.pop(id(self), None)

    def require(self, size: int, entries: int) -> None:
        # Reserving precedes the check, so that of two threads, at least one sees the other.
        self.size = max(self.size, size)
        self.entries = max(self.entries, entries)
        known = (reference() for reference in _reservations.valuerefs())
        others = [it for it in known if it and it is not self and it.device == self.device]
        promised_size = sum(it.size - it.used_size for it in others)
        promised_entries = sum(it.entries - it.used_entries for it in others)
        disk = os.statvfs(self._root)
        # A file system without a fixed limit reports a total of zero.
        if disk.f_blocks:
            self._check_size(disk, promised_size)
        if disk.f_files:
            self._check_entries(disk, promised_entries)

    def _check_size(self, disk: os.statvfs_result, promised: int) -> None:
        free = disk.f_bavail * disk.f_frsize + self.used_size
        spare = spare_bytes(disk)
        missing = self.size - (free - spare - promised)
        if missing > 0 and not _evict(self.device, missing):
            others = f" and {megabytes(promised)} is for other incoming vnodes" if promised else ""
            raise NoSpace(
                f"{self._needs} {megabytes(self.size)}, but the disk has {megabytes(free)} free, "
                f"of which {megabytes(spare)} must stay free{others}; add disk space or a worker"
            )

    def _check_entries(self, disk: os.statvfs_result, promised: int) -> None:
        free = disk.f_favail + self.used_entries
        spare = spare_inodes(disk) + promised
        if self.entries > free - spare:
            raise NoSpace(
                f"{self._needs} {self.entries:,} inodes, but the disk has {free:,} free, of which "
                f"{spare:,} must stay free; add disk space or a worker"
            )


def add_cache(folder: str) -> None:
    """Register a folder whose files may be deleted when an incoming vnode needs the space."""
    _caches.add(folder)


def _evict(device: int, missing: int) -> bool:
    """Free ``missing`` bytes by deleting cached files, if they suffice.  Return whether it did."""
    sizes = {}
    for folder in list(_caches):
        with suppress(OSError), os.scandir(folder) as entries:
            for entry in entries:
                status = entry.stat(follow_symlinks=False)
                if status.st_dev == device and status.st_nlink == 1:  # or it is in use
                    sizes[entry.path] = used_bytes(status)
    if sum(sizes.values()) < missing:
        return False
    for path, size in sizes.items():
        if missing > 0:
            with suppress(OSError):
                os.unlink(path)
                missing -= size
    return missing <= 0
