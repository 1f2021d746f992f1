"""Old log entries that the leader holds for a lagging follower, to spare it a snapshot.

The entries are in nameless temporary files, which are never synced.  A node that restarts is not
the leader any more, and so does not need them.  In LevelDB, compactions would rewrite them many
times.  Each entry has its own checksum.
"""

import os
import weakref
from bisect import bisect_right
from collections.abc import Iterable, Iterator, Sequence
from operator import attrgetter
from pathlib import Path
from tempfile import TemporaryFile

import msgspec
from attrs import define, field
from msgspec import Struct

from uring.raft_node.store.failures import StoreDamaged
from uring.utils.system.durable_files import drop_cache

BLOCK_BYTES = 256 << 10
"""Entries are stored and read in blocks of about this size, so that the index stays small."""
FILE_BYTES = 256 << 20
"""A new file is begun at this size.  A file's space is freed once none of its blocks is held."""

_FIRST = attrgetter("first")
_END = attrgetter("end")


class ScratchFile:
    """A temporary file, which is closed when this object is garbage collected."""

    def __init__(self, directory: Path) -> None:
        self._file = TemporaryFile(dir=directory)  # noqa: SIM115
        weakref.finalize(self, self._file.close).atexit = False
        self.size = 0

    def append(self, data: bytes) -> int:
        """Write ``data``, and return its offset."""
        offset = self.size
        self.size += self._file.write(data)
        self._file.flush()
        # If dirty pages piled up, writing them all together would delay the journal's syncs.
        drop_cache(self._file.fileno(), offset)
        return offset

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._file.fileno(), size, offset)


class Block(Struct, frozen=True):
    """The place of the encoded entries with ``first <= index < end``."""

    first: int
    end: int
    file: ScratchFile
    offset: int
    size: int


@define(eq=False)
class HeldLog:
    """Consecutive log entries.  Only :meth:`write` and :meth:`free` are for a disk thread."""

    _directory: Path
    _blocks: list[Block] = field(factory=list, init=False)
    _dropped: list[Block] = field(factory=list, init=False)
    """Blocks that keep their files open until :meth:`free`, because closing a file can be slow."""
    _last_read: tuple[Block, list[bytes]] | None = field(default=None, init=False)

    @property
    def indexes(self) -> range:
        return range(self._blocks[0].first, self._blocks[-1].end) if self._blocks else range(0)

    def size_after(self, index: int) -> int:
        """Return the bytes of the blocks that have entries after ``index``."""
        return sum(block.size for block in self._blocks if block.end > index + 1)

    def read(self, index: int) -> Sequence[bytes]:
        """Return the encoded entries from ``index`` to the end of their block, if they are held.

        Raises :exc:`StoreDamaged` if the block is corrupt, or :exc:`OSError` on a disk error.
        """
        if index not in self.indexes:
            return ()
        block = self._blocks[bisect_right(self._blocks, index, key=_FIRST) - 1]
        if self._last_read is None or self._last_read[0] is not block:
            data = block.file.read(block.offset, block.size)
            try:
                self._last_read = block, msgspec.msgpack.decode(data, type=list[bytes])
            except msgspec.MsgspecError as error:
                raise StoreDamaged(f"the copy of log entry {index} is damaged: {error}") from error
        return self._last_read[1][index - block.first :]

    def write(self, first: int, entries: Iterable[bytes]) -> list[Block]:
        """Store the entries from index ``first`` on, and return their blocks for :meth:`add`.

        Raises :exc:`OSError` on a disk error.
        """
        file = next((block.file for block in self._blocks[-1:]), None)
        blocks = []
        for group in _grouped(entries):
            if file is None or file.size >= FILE_BYTES:
                file = ScratchFile(self._directory)
            data = msgspec.msgpack.encode(group)
            blocks.append(Block(first, first + len(group), file, file.append(data), len(data)))
            first += len(group)
        return blocks

    def add(self, blocks: Sequence[Block]) -> None:
        """Make written blocks readable.  They replace the others unless they continue them."""
        if blocks and blocks[0].first != self.indexes.stop:
            self.clear()
        self._blocks += blocks

    def forget(self, index: int) -> None:
        """Drop the blocks that have no entries after ``index``."""
        count = bisect_right(self._blocks, index + 1, key=_END)
        self._dropped += self._blocks[:count]
        self._blocks = self._blocks[count:]
        self._last_read = None

    def clear(self) -> None:
        self.forget(self.indexes.stop)

    def free(self) -> None:
        """Free the disk space of the files whose blocks have all been dropped."""
        self._dropped.clear()


def _grouped(entries: Iterable[bytes]) -> Iterator[list[bytes]]:
    group = []
    size = 0
    for entry in entries:
        group.append(entry)
        size += len(entry)
        if size >= BLOCK_BYTES:
            yield group
            group = []
            size = 0
    if group:
        yield group
