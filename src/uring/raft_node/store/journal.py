"""The journal: the only file that is synced.

The journal has a fixed size, and is used as a circular buffer of pages.  Each record contains the
hard state and new log entries.  It begins on a new page, and is synced before the next record is
written.  So a power cut can damage only the last record, which was never acknowledged.  A
last record that was damaged later looks the same, so such a record is always reported.

The database stores the position of the first record that it lacks.  Records before this position
may be overwritten.  Until this happens, followers can still get their entries.
"""

from __future__ import annotations

import os
import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from pathlib import Path

from attrs import define, field
from msgspec import Struct
from zlib_ng.zlib_ng import crc32

from uring.raft_node.raft.types import HardState
from uring.raft_node.store.failures import StoreDamaged, StoreFailed
from uring.raft_node.store.file_permissions import FILE_MODE

PAGE = 4096
JOURNAL_BYTES = 64 << 20
_HEAD = struct.Struct(">IIQQQQQI")
"""CRC-32 of the rest, length of what follows the head, sequence number, term, vote, commit index,
index of the first entry, and number of entries.  The lengths of the entries (u32) and the entries
follow."""
_CRC_BYTES = 4
_SEQUENCE = struct.Struct(">Q")
_SEQUENCE_AT = 8
_BLOCK = 1 << 20
"""The size of the parts in which the whole file is read or written."""


class JournalFull(Exception):
    """The database must be flushed before there is room for this record."""


class Position(Struct, frozen=True):
    """The place of a record.  The next record begins on the second page if it does not fit here."""

    sequence: int = 1
    offset: int = PAGE


class Record(Struct, frozen=True):
    """The hard state and the log entries in one record of the journal."""

    hard_state: HardState
    first: int
    """The index of the first entry."""
    entries: Sequence[bytes]
    """The encoded entries."""


class Extent(Struct):
    """The entries of one record in the journal."""

    position: Position
    term_before: int
    """The term of the entry before the first one."""
    first: int
    end: int
    """The index after the last entry that no later record has replaced."""
    size: int
    """The bytes of all entries."""


class JournalFile:
    """The file of a journal.  All methods raise :exc:`OSError`."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDWR)
        self.size = os.fstat(self._descriptor).st_size
        # The page cache can contain a record that is not on the disk: a process was killed before
        # the sync, or the sync has failed, and the kernel does not write the record again.
        os.fdatasync(self._descriptor)
        os.posix_fadvise(self._descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
        # Readahead fills the cache with large pages, which make small writes slower.
        os.posix_fadvise(self._descriptor, 0, 0, os.POSIX_FADV_RANDOM)

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._descriptor, size, offset)

    def write(self, offset: int, data: bytes) -> None:
        """Write ``data``, and sync it."""
        written = os.pwrite(self._descriptor, data, offset)
        while written < len(data):
            written += os.pwrite(self._descriptor, data[written:], offset + written)
        os.fdatasync(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


def create_file(path: Path, instance_id: bytes, size: int) -> None:
    """Create the journal of a new data directory, synced.  Raises :exc:`OSError`.

    The file is filled with zeros.  If its pages were only allocated, the first write to each of
    them would also change metadata, which makes a sync slower.
    """
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, FILE_MODE), "wb") as file:
        file.write(title(instance_id, size))
        for _ in range(PAGE, size, _BLOCK):
            file.write(bytes(_BLOCK))
        file.truncate(size)
        file.flush()
        os.fsync(file.fileno())


def title(instance_id: bytes, size: int) -> bytes:
    """Return the first page, which names the data directory and the size of the file."""
    text = f"uring journal of {size} bytes, data directory {instance_id.hex()}\n"
    return text.encode().ljust(PAGE, b"\0")


@define(eq=False)
class Journal:
    """The records since the last flush of the database.

    A record is written in three steps: :meth:`allocate` in the reactor thread, :meth:`write` in any
    thread, and :meth:`add` in the reactor thread.  Records take each step in the same order.
    """

    file: JournalFile
    _secret: int
    """The start value of all checksums, so that the value of a client cannot look like a record."""
    _start: Position = field(factory=Position)
    """The first record that the database lacks."""
    position: Position = field(init=False)
    """The position after the records that were added."""
    _next: Position = field(init=False)
    """The position after the records that were allocated."""
    _extents: list[Extent] = field(factory=list, init=False)
    """The records whose entries can be read, in the order of their indexes."""
    _last_read: tuple[int, Record] | None = field(default=None, init=False)
    """The sequence number and the content of the record that was read last."""

    def __attrs_post_init__(self) -> None:
        self.position = self._next = self._start

    # -- writing ---------------------------------------------------------------------------------

    @property
    def used(self) -> int:
        """The bytes that cannot be overwritten."""
        used = self._next.offset - self._start.offset
        return used if used >= 0 else used + self.file.size

    @property
    def is_half_full(self) -> bool:
        return 2 * self.used > self.file.size

    def allocate(self, entries: Sequence[bytes]) -> Position:
        """Return the place of a record with these entries.  Raises :exc:`JournalFull`."""
        size = _pages(_HEAD.size + 4 * len(entries) + sum(map(len, entries)))
        for offset in (self._next.offset, PAGE):
            if self._is_free(offset, offset + size):
                self._overwrite(offset, offset + size)
                found = Position(self._next.sequence, offset)
                self._next = Position(found.sequence + 1, offset + size)
                return found
        if self._next == self._start:
            raise StoreFailed(f"a journal of {self.file.size} bytes has no room for {size} bytes")
        raise JournalFull

    def _is_free(self, offset: int, end: int) -> bool:
        """Tell whether a record fits at ``offset``, which is that of ``_next`` or the second page.

        At least one page stays free, so that a full journal differs from an empty one.
        """
        start = self._start.offset
        following = self._next.offset
        if self._next.sequence == self._start.sequence:
            return end <= self.file.size
        if start < following:
            return end <= self.file.size if offset == following else end < start
        return offset == following and end < start

    def _overwrite(self, offset: int, end: int) -> None:
        """Forget the records that are overwritten, and all older ones."""
        wraps = offset < self._next.offset
        count = 0
        for extent in self._extents:
            begin = extent.position.offset
            is_older = wraps and begin >= self._next.offset
            if extent.position.sequence >= self._start.sequence or not (
                is_older or offset <= begin < end
            ):
                break
            count += 1
        del self._extents[:count]

    def write(self, position: Position, record: Record) -> None:
        """Write and sync a record at its allocated place.  Raises :exc:`OSError`."""
        entries = record.entries
        hard = record.hard_state
        parts = [struct.pack(f">{len(entries)}I", *map(len, entries)), *entries]
        length = sum(map(len, parts))
        checksum = self._secret
        numbers = (position.sequence, hard.term, hard.vote, hard.commit, record.first, len(entries))
        parts.insert(0, _HEAD.pack(0, length, *numbers)[_CRC_BYTES:])
        for part in parts:
            checksum = crc32(part, checksum)
        padding = bytes(-(_HEAD.size + length) % PAGE)
        self.file.write(position.offset, b"".join((checksum.to_bytes(_CRC_BYTES), *parts, padding)))

    def add(self, position: Position, record: Record, term_before: int) -> None:
        """Let readers see a record that was written."""
        size = sum(map(len, record.entries))
        end = position.offset + _pages(_HEAD.size + 4 * len(record.entries) + size)
        self.position = Position(position.sequence + 1, end)
        if record.entries:
            self._truncate(record.first)
            last = record.first + len(record.entries)
            self._extents.append(Extent(position, term_before, record.first, last, size))

    def _truncate(self, first: int) -> None:
        """Forget the entries from ``first`` on."""
        while self._extents and self._extents[-1].first >= first:
            self._extents.pop()
        if self._extents:
            self._extents[-1].end = min(self._extents[-1].end, first)

    def release(self, position: Position) -> None:
        """Allow the records before ``position`` to be overwritten; the database has them."""
        self._start = position

    def forget(self, index: int) -> None:
        """Forget the records whose entries all have an index up to ``index``."""
        count = next((at for at, each in enumerate(self._extents) if each.end > index + 1), None)
        del self._extents[:count]

    def restart(self) -> None:
        """Forget and release everything."""
        self._extents.clear()
        self._start = self.position = self._next

    # -- reading ---------------------------------------------------------------------------------

    @property
    def oldest(self) -> Extent | None:
        """The oldest record whose entries can be read, None if there is none."""
        return self._extents[0] if self._extents else None

    def extents(self, low: int, high: int) -> list[Extent]:
        """Return the records with entries from ``low`` up to, but not including, ``high``."""
        return [each for each in self._extents if each.end > low and each.first < high]

    def read(self, index: int) -> Sequence[bytes]:
        """Return the entry at ``index`` and those after it in its record; nothing if there is none.

        Raises :exc:`StoreDamaged`, :exc:`OSError`.
        """
        place = bisect_right(self._extents, index, key=lambda each: each.first) - 1
        if place < 0 or index >= self._extents[place].end:
            return ()
        extent = self._extents[place]
        if self._last_read is None or self._last_read[0] != extent.position.sequence:
            self._last_read = extent.position.sequence, self.load(extent)
        return self._last_read[1].entries[index - extent.first : extent.end - extent.first]

    def load(self, extent: Extent) -> Record:
        """Read a record in any thread.  Raises :exc:`StoreDamaged`, :exc:`OSError`."""
        found = self._read(extent.position)
        if found is None:
            raise StoreDamaged(f"record {extent.position.sequence} of the journal cannot be read")
        return found

    def release_memory(self) -> None:
        self._last_read = None

    def recover(self) -> Iterator[tuple[Position, Record]]:
        """Yield the records that the database lacks, which the caller must :meth:`add`.

        Raises :exc:`StoreDamaged`, :exc:`OSError`.
        """
        while (found := self._find_next()) is not None:
            yield found
            self._next = self.position
        self._check_end()

    def _places_of_next(self) -> list[Position]:
        """Return where the next record can be: after the last one, or on the second page."""
        offsets = dict.fromkeys((self._next.offset, PAGE))
        return [Position(self._next.sequence, offset) for offset in offsets]

    def _find_next(self) -> tuple[Position, Record] | None:
        for position in self._places_of_next():
            record = self._read(position)
            if record is not None:
                return position, record
        return None

    def _check_end(self) -> None:
        """Check that no complete record follows the end.

        Each record was synced before the next one began, so a missing one means that the file was
        damaged.
        """
        expected = self._next.sequence
        pages = self.file.size // PAGE
        for start in range(0, self.file.size, _BLOCK):
            block = self.file.read(start, _BLOCK)
            for at in range(0, len(block), PAGE):
                (sequence,) = _SEQUENCE.unpack_from(block, at + _SEQUENCE_AT)
                if not expected < sequence < expected + pages:
                    continue
                if self._read(Position(sequence, start + at)) is not None:
                    raise StoreDamaged(
                        f"record {expected} of the journal is missing, but {sequence} is there"
                    )

    def find_incomplete(self) -> Position | None:
        """Return the place of a record that follows the recovered ones, but cannot be read.

        Raises :exc:`OSError`.
        """
        for position in self._places_of_next():
            page = self.file.read(position.offset, PAGE)
            sequence = _SEQUENCE.pack(position.sequence)
            if page[_SEQUENCE_AT:].startswith(sequence):
                return position
            # The sequence number itself may be what is damaged.
            mended = page[:_SEQUENCE_AT] + sequence + page[_SEQUENCE_AT + _SEQUENCE.size :]
            if self._decode(position, mended) is not None:
                return position
        return None

    def _read(self, position: Position) -> Record | None:
        """Return the record at ``position``, or None if there is no complete one."""
        return self._decode(position, self.file.read(position.offset, PAGE))

    def _decode(self, position: Position, block: bytes) -> Record | None:
        """Return the record whose first page is ``block``, or None if it is not complete."""
        if len(block) < PAGE:
            return None
        checksum, length, sequence, *hard, first, count = _HEAD.unpack_from(block)
        end = _HEAD.size + length
        if sequence != position.sequence or position.offset + end > self.file.size:
            return None
        if end > PAGE:
            block += self.file.read(position.offset + PAGE, end - PAGE)
        if crc32(memoryview(block)[_CRC_BYTES:end], self._secret) != checksum:
            return None
        entries = []
        at = _HEAD.size + 4 * count
        for size in struct.unpack_from(f">{count}I", block, _HEAD.size):
            entries.append(block[at : at + size])
            at += size
        return Record(HardState(*hard), first, entries)


def _pages(size: int) -> int:
    """Return ``size`` rounded up to whole pages."""
    return size + -size % PAGE
