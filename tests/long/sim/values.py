"""The files of the value log for the simulator."""

from random import Random
from types import SimpleNamespace
from typing import Any

from attrs import define, field, frozen

from tests.long.sim.properties import Violation


@define(eq=False)
class ValueContent:
    """One file on a disk, which outlives the processes."""

    cache: bytearray = field(factory=bytearray)
    """The content that processes read."""
    synced: int = 0
    """The size that was synced."""
    lost: list[range] = field(factory=list)
    """The parts that the kernel does not write again, because their sync has failed."""

    def fail(self) -> None:
        """Let a sync fail."""
        self.lost.append(range(self.synced, len(self.cache)))
        self.synced = len(self.cache)

    def lose_power(self, random: Random) -> None:
        """Lose a part of what was not synced, and everything whose sync has failed."""
        for part in self.lost:
            self.cache[part.start : part.stop] = bytes(len(part))
        self.lost.clear()
        del self.cache[random.randint(self.synced, len(self.cache)) :]
        for at in range(self.synced, len(self.cache)):
            if random.random() < 0.5:
                self.cache[at] = 0
        self.synced = len(self.cache)


@define(eq=False)
class ValueFiles:
    """The value log in the directory of one database."""

    names: dict[str, ValueContent] = field(factory=dict)
    _durable_names: dict[str, ValueContent] = field(factory=dict)

    def sync_names(self) -> None:
        """Make the names durable."""
        self._durable_names = dict(self.names)

    def lose_power(self, random: Random) -> None:
        """Undo some changes to the names, and lose content."""
        for name in sorted(self.names.keys() ^ self._durable_names.keys()):
            if random.random() < 0.5:
                if name in self.names:
                    del self.names[name]
                else:
                    self.names[name] = self._durable_names[name]
        for name in sorted(self.names):
            self.names[name].lose_power(random)
        self.sync_names()


@frozen
class ValuePath:
    """The path of a file."""

    parent: Any
    """The :class:`tests.long.sim.stores.Place` of the database."""
    name: str

    @property
    def names(self) -> dict[str, ValueContent]:
        names: dict[str, ValueContent] = self.parent.files.names[self.parent.name].values.names
        return names

    def __lt__(self, other: ValuePath) -> bool:
        return self.name < other.name

    def unlink(self) -> None:
        self.parent.files.touch()
        del self.names[self.name]


@define(eq=False)
class Descriptor:
    disk: Any
    """The :class:`tests.long.sim.stores.Files` that the file is on."""
    content: ValueContent


class ValueOs:
    """The part of ``os`` that the value log uses."""

    O_RDWR = O_CREAT = POSIX_FADV_DONTNEED = 0

    def open(self, path: ValuePath, flags: int, mode: int) -> Descriptor:
        disk = path.parent.files
        disk.touch(writes=path.name not in path.names)
        return Descriptor(disk, path.names.setdefault(path.name, ValueContent()))

    def fstat(self, file: Descriptor) -> Any:
        return SimpleNamespace(st_size=len(file.content.cache))

    def pread(self, file: Descriptor, size: int, offset: int) -> bytes:
        return bytes(file.content.cache[offset : offset + size])

    def pwrite(self, file: Descriptor, data: bytes, offset: int) -> int:
        file.disk.touch()
        if offset != len(file.content.cache):
            raise Violation(f"the value log is written at {offset}, which is not its end")
        file.content.cache += data
        return len(data)

    def posix_fadvise(self, file: Descriptor, offset: int, size: int, advice: int) -> None:
        """Do nothing: a power cut may keep any unsynced data in any case."""

    def fdatasync(self, file: Descriptor) -> None:
        try:
            file.disk.touch(syncs=True)
        except OSError:
            file.content.fail()
            raise
        file.content.synced = len(file.content.cache)

    def close(self, file: Descriptor) -> None:
        return None
