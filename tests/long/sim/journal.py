"""The file of a journal for the simulator, and what a node must find in it again."""

import struct
from mmap import MAP_PRIVATE, mmap
from random import Random
from types import SimpleNamespace
from typing import Any

from attrs import define, field

from uring.raft_node.raft.types import HardState
from uring.raft_node.store.journal import _HEAD

SECTOR = 512


@define(eq=False)
class DurableLog:
    """The hard state and the terms of the entries that are certainly on the disk."""

    hard_state: HardState = field(factory=HardState)
    terms: dict[int, int] = field(factory=dict)
    """Index -> term."""
    last: int = 0
    uncertain: int = 0
    """The first index of the record that was being written when the process ended; 0 for none."""

    def written(self, block: bytes) -> None:
        """Take a record of the journal that was synced."""
        *_, term, vote, commit, first, count = _HEAD.unpack_from(block)
        self.hard_state = HardState(term, vote, commit)
        if not count:
            return
        for index in range(first, self.last + 1):
            self.terms.pop(index, None)
        at = _HEAD.size + 4 * count
        for index, size in enumerate(struct.unpack_from(f">{count}I", block, _HEAD.size), first):
            self.terms[index] = int.from_bytes(block[at : at + 8])
            at += size
        self.last = first + count - 1

    def reset(self) -> None:
        """Forget all entries: a snapshot has replaced the log."""
        self.terms.clear()
        self.uncertain = 0


@define(eq=False)
class JournalFiles:
    """The file on a disk, which outlives the processes."""

    title: bytes
    size: int
    cache: mmap = field(init=False)
    """The content that processes read; it needs memory only where it was written."""
    _lost: dict[int, bytes] = field(factory=dict, init=False)
    """Offset -> the sectors on the disk that differ from the cache."""
    _is_forgotten: bool = field(default=False, init=False)
    """Whether a sync has failed, after which the kernel does not write the pages again."""

    def __attrs_post_init__(self) -> None:
        self.cache = mmap(-1, self.size, flags=MAP_PRIVATE)
        self.cache[: len(self.title)] = self.title

    def write(self, offset: int, data: bytes) -> None:
        """Write to the cache."""
        for at in range(offset, offset + len(data), SECTOR):
            if at not in self._lost:
                self._lost[at] = self.cache[at : at + SECTOR]
        self.cache[offset : offset + len(data)] = data

    def sync(self) -> None:
        if not self._is_forgotten:
            self._lost.clear()

    def fail(self, random: Random) -> None:
        """Let a sync fail after some sectors."""
        self._write_some(random)
        self._is_forgotten = True

    def drop_cache(self) -> None:
        """Read the pages that the kernel takes for clean from the disk."""
        if self._is_forgotten:
            self._revert()

    def _revert(self) -> None:
        for at, sector in self._lost.items():
            self.cache[at : at + SECTOR] = sector
        self._lost.clear()
        self._is_forgotten = False

    def lose_power(self, random: Random) -> int:
        """Lose any of the sectors that were not synced; return their number."""
        count = len(self._lost)
        self._write_some(random)
        self._revert()
        return count

    def _write_some(self, random: Random) -> None:
        share = random.choice((0.0, 0.5, 0.9, 1.0))
        self._lost = {at: old for at, old in self._lost.items() if random.random() > share}


@define(eq=False)
class Descriptor:
    disk: Any
    """The :class:`tests.long.sim.stores.Files` that the file is on."""
    files: JournalFiles
    written: bytes = b""
    """The record that was written, but not synced."""


class JournalOs:
    """The part of ``os`` that the journal uses."""

    O_RDWR, POSIX_FADV_DONTNEED, POSIX_FADV_RANDOM = range(3)

    def open(self, place: Any, flags: int) -> Descriptor:
        place.files.touch(writes=False)
        return Descriptor(place.files, place.files.names[place.name])

    def fstat(self, file: Descriptor) -> Any:
        return SimpleNamespace(st_size=file.files.size)

    def pread(self, file: Descriptor, size: int, offset: int) -> bytes:
        return file.files.cache[offset : offset + size]

    def pwrite(self, file: Descriptor, data: bytes, offset: int) -> int:
        *_, first, count = _HEAD.unpack_from(data)
        file.disk.durable_log.uncertain = first if count else 0
        file.disk.touch()
        file.files.write(offset, data)
        file.written = data
        return len(data)

    def fdatasync(self, file: Descriptor) -> None:
        try:
            file.disk.touch(syncs=True)
        except OSError:
            file.files.fail(file.disk.random)
            raise
        file.files.sync()
        if file.written:
            file.disk.durable_log.written(file.written)
            file.written = b""

    def posix_fadvise(self, file: Descriptor, offset: int, size: int, advice: int) -> None:
        if advice == self.POSIX_FADV_DONTNEED:
            file.files.drop_cache()

    def close(self, file: Descriptor) -> None:
        return None
