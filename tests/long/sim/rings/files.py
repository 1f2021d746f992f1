"""The file system of the workers' directories, which loses unsynced changes in a power cut."""

import errno
import fcntl
import os
import posixpath
from itertools import count
from types import SimpleNamespace

from attrs import define

FIRST_DESCRIPTOR = 1 << 30
"""No real file has such a number, in case a finalizer closes one after the run."""


class Killed(BaseException):
    """The process dies in the middle of its file access."""


@define(eq=False)
class Inode:
    is_directory: bool = False
    data: bytes = b""
    synced: bytes = b""
    locked_by: OpenFile | None = None


@define(eq=False)
class OpenFile:
    volume: Volume
    path: str
    inode: Inode
    position: int = 0


class Volume:
    """The files of one machine."""

    def __init__(self, root, random):
        self.root = root
        self.random = random
        self.names = {root: Inode(is_directory=True)}
        self.synced_names = dict(self.names)
        self.changes_left = None
        """If it is set, the process dies after so many more changes."""
        self.changes = 0
        self.is_full = False

    def copy(self, root):
        volume = Volume(root, self.random)
        inodes = {it: Inode(it.is_directory, it.data, it.data) for it in self.names.values()}
        for path, inode in self.names.items():
            volume.names[root + path.removeprefix(self.root)] = inodes[inode]
        volume.synced_names = dict(volume.names)
        return volume

    def allocate(self):
        """Call this before a file is created or grows."""
        if self.is_full:
            raise OSError(errno.ENOSPC, "No space left on device")

    def touch(self):
        """Call this before each change."""
        self.changes += 1
        if self.changes_left is None:
            return
        self.changes_left -= 1
        if self.changes_left < 0:
            raise Killed

    def sync_directory(self, directory):
        for path in {**self.names, **self.synced_names}:
            if posixpath.dirname(path) != directory:
                continue
            if path in self.names:
                self.synced_names[path] = self.names[path]
            else:
                del self.synced_names[path]

    def end_process(self):
        self.changes_left = None
        for inode in self.names.values():
            inode.locked_by = None

    def lose_power(self):
        """Keep what was synced, and by chance some of the rest."""
        names = self.names if self.random.random() < 0.25 else self.synced_names
        self.names = {self.root: names[self.root]}
        for path in sorted(names):
            if posixpath.dirname(path) in self.names:
                self.names[path] = names[path]
        self.synced_names = dict(self.names)
        for inode in self.names.values():
            if inode.data != inode.synced:
                size = self.random.randrange(len(inode.data.rstrip()) + 1)
                torn = inode.data[:size] + inode.synced[size:]
                inode.data = torn if self.random.random() < 0.5 else inode.synced
                inode.synced = inode.data


class FileSystem:
    """Stands in for the modules ``os`` and ``fcntl``.  A path's first part selects the volume."""

    LOCK_EX = fcntl.LOCK_EX
    LOCK_NB = fcntl.LOCK_NB
    LOCK_UN = fcntl.LOCK_UN

    def __init__(self):
        self.volumes = {}
        self._open = {}
        self._descriptors = count(FIRST_DESCRIPTOR)
        self.path = SimpleNamespace(
            dirname=posixpath.dirname,
            join=posixpath.join,
            isdir=self._exists,
            exists=self._exists,
        )

    def __getattr__(self, name):
        if name.startswith(("O_", "SEEK_")):
            return getattr(os, name)
        raise AttributeError(f"the simulated file system has no {name}")

    def _volume(self, path):
        return self.volumes["/" + path.split("/")[1]]

    def _exists(self, path):
        return path in self._volume(path).names

    def makedirs(self, path, mode=0o777, exist_ok=False):
        if not self._exists(path):
            self.makedirs(posixpath.dirname(path), exist_ok=True)
            self._volume(path).names[path] = Inode(is_directory=True)
        elif not exist_ok:
            raise FileExistsError(errno.EEXIST, "File exists", path)

    def open(self, path, flags, mode=0o777):
        volume = self._volume(path)
        if path not in volume.names:
            if not flags & os.O_CREAT or not self._exists(posixpath.dirname(path)):
                raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)
            volume.allocate()
            volume.touch()
            volume.names[path] = Inode()
        inode = volume.names[path]
        if flags & os.O_TRUNC:
            inode.data = b""
        descriptor = next(self._descriptors)
        position = len(inode.data) if flags & os.O_APPEND else 0
        self._open[descriptor] = OpenFile(volume, path, inode, position)
        return descriptor

    def read(self, descriptor, size):
        file = self._open[descriptor]
        data = file.inode.data[file.position : file.position + size]
        file.position += len(data)
        return data

    def write(self, descriptor, data):
        file = self._open[descriptor]
        file.volume.touch()
        before = file.inode.data
        end = file.position + len(data)
        if end > len(before):
            file.volume.allocate()
        file.inode.data = before[: file.position] + bytes(data) + before[end:]
        file.position = end
        return len(data)

    def fsync(self, descriptor):
        file = self._open[descriptor]
        file.volume.touch()
        if file.inode.is_directory:
            file.volume.sync_directory(file.path)
        else:
            file.inode.synced = file.inode.data

    def replace(self, source, target):
        volume = self._volume(source)
        self._inode(source)
        volume.touch()
        volume.names[target] = volume.names.pop(source)

    def link(self, source, target):
        volume = self._volume(source)
        inode = self._inode(source)
        if target in volume.names:
            raise FileExistsError(errno.EEXIST, "File exists", target)
        volume.touch()
        volume.names[target] = inode

    def unlink(self, path):
        self._inode(path)
        self._volume(path).touch()
        del self._volume(path).names[path]

    def _inode(self, path):
        if not self._exists(path):
            raise FileNotFoundError(errno.ENOENT, "No such file or directory", path)
        return self._volume(path).names[path]

    def stat(self, path):
        inode = self._inode(path)
        links = sum(each is inode for each in self._volume(path).names.values())
        return SimpleNamespace(st_nlink=links)

    def fstat(self, descriptor):
        return SimpleNamespace(st_size=len(self._open[descriptor].inode.data))

    def lseek(self, descriptor, offset, whence):
        assert whence == os.SEEK_END
        file = self._open[descriptor]
        file.position = len(file.inode.data) + offset
        return file.position

    def close(self, descriptor):
        file = self._open.pop(descriptor)
        if file.inode.locked_by is file:
            file.inode.locked_by = None

    def flock(self, descriptor, operation):
        file = self._open[descriptor]
        if file.inode.locked_by not in (None, file):
            raise BlockingIOError(errno.EAGAIN, "Resource temporarily unavailable")
        file.inode.locked_by = None if operation == self.LOCK_UN else file
