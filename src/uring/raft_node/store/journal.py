"""The journal: the node's write-ahead log, and the only file that is synced on every write.

The journal is a fixed-size file that is used as a circular buffer of pages.  The first page
identifies the file.  Each record holds the Raft hard state and any new log entries.  A record
starts on a new page, and is synced before the next record is written.  A power cut can therefore
tear only the last record, which was never acknowledged.  Recovery reports a torn record anyway,
because it cannot be told apart from an acknowledged record that the disk corrupted later.

The checkpoint in the database stores the position of the first record that has not been flushed to
the database.  Older records may be overwritten.  Until that happens, their entries can still be
sent to followers.
"""

import os
import re
import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from contextlib import closing
from pathlib import Path

from attrs import define, field
from msgspec import Struct
from zlib_ng.zlib_ng import crc32

from uring.raft_node.raft.types import HardState
from uring.raft_node.store.failures import StoreDamaged, StoreFailed
from uring.raft_node.store.file_permissions import FILE_MODE
from uring.utils.system.durable_files import disable_readahead, drop_cache, sync, sync_data

PAGE = 4096
JOURNAL_BYTES = 64 << 20
_HEAD = struct.Struct(">IIQQQQQI")
"""A record's header: CRC-32 of the rest of the record, length of the body, sequence number, term,
vote, commit index, index of the first entry, and number of entries.  The body consists of the
entries' lengths (u32 each), followed by the entries."""
_CRC_BYTES = 4
_SEQUENCE = struct.Struct(">Q")
_SEQUENCE_AT = 8
_BLOCK = 1 << 20
"""The chunk size in bytes for reading or writing the whole file."""


class JournalFull(Exception):
    """The journal has no room for the record until the database is flushed."""


class Position(Struct, frozen=True):
    """A record's sequence number and byte offset in the journal.

    A record that does not fit at this offset wraps around to the second page of the file.
    """

    sequence: int = 1
    offset: int = PAGE


class JournalRecord(Struct, frozen=True):
    """The contents of one journal record: the hard state and new log entries."""

    hard_state: HardState
    first: int
    """The log index of the first of ``entries``."""
    entries: Sequence[bytes]
    """The encoded entries."""


class Extent(Struct):
    """The range of log entries that one journal record holds, and where to find the record."""

    position: Position
    term_before: int
    """The term of the entry at index ``first - 1``."""
    first: int
    end: int
    """The log index just after the last entry.  It decreases if a later record replaces some of the
    entries."""
    size: int
    """The total size of the record's entries in bytes."""


class JournalFile:
    """Low-level access to the journal's file.  All methods can raise :exc:`OSError`."""

    def __init__(self, path: Path) -> None:
        self._descriptor = os.open(path, os.O_RDWR)
        self.size = os.fstat(self._descriptor).st_size
        # Recovery must read only what is really on disk, so sync the file and drop its cached
        # pages.  The page cache can hold a record that never reached the disk, if the previous
        # process was killed before its sync or the sync failed. (The kernel does not retry a failed
        # sync.)
        sync_data(self._descriptor)
        drop_cache(self._descriptor)
        # Disable readahead.  It fills the cache with large pages, which slow down small writes.
        disable_readahead(self._descriptor)

    def is_at(self, path: Path) -> bool:
        """Return whether ``path`` leads to the file that is open."""
        return os.path.samefile(path, self._descriptor)

    def fileno(self) -> int:
        return self._descriptor

    def read(self, offset: int, size: int) -> bytes:
        return os.pread(self._descriptor, size, offset)

    def write(self, offset: int, data: bytes) -> None:
        """Write ``data``, and sync it."""
        written = os.pwrite(self._descriptor, data, offset)
        while written < len(data):
            written += os.pwrite(self._descriptor, data[written:], offset + written)
        sync_data(self._descriptor)

    def close(self) -> None:
        os.close(self._descriptor)


def create_file(path: Path, instance_id: bytes, size: int) -> None:
    """Create and sync the journal of a new data directory.

    The file is filled with zeros rather than just allocated.  Otherwise the first write to each
    page would also change file system metadata, which makes the sync slower.  Raises :exc:`OSError`
    on a disk error.
    """
    with open(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, FILE_MODE), "wb") as file:
        file.write(title(instance_id, size))
        for _ in range(PAGE, size, _BLOCK):
            file.write(bytes(_BLOCK))
        file.truncate(size)
        file.flush()
        sync(file.fileno())


def title(instance_id: bytes, size: int) -> bytes:
    """Return the journal's first page, which states its size and its data directory's ID."""
    text = f"uring journal of {size} bytes, data directory {instance_id.hex()}\n"
    return text.encode().ljust(PAGE, b"\0")


def secret_of(instance_id: bytes) -> int:
    """Return the seed of the checksums in a data directory's journal."""
    return crc32(instance_id)


@define(eq=False)
class Journal:
    """Allocates, writes and indexes the journal's records.

    A record is written in three steps: :meth:`allocate` in the reactor thread, :meth:`write` in any
    thread, and :meth:`add` in the reactor thread.  Records must be written and added in the order
    in which they were allocated.
    """

    file: JournalFile
    _secret: int
    """The secret seed of every record's checksum.  Without it, a client could store a value that
    looks like a valid record, and recovery could mistake that value for one."""
    _start: Position = field(factory=Position)
    """The position of the first record that is not yet flushed to the database.  Records from here
    on must not be overwritten."""
    position: Position = field(init=False)
    """The position just after the last record that was written and passed to :meth:`add`."""
    _next: Position = field(init=False)
    """The position just after the last allocated record, which may not be written yet."""
    _extents: list[Extent] = field(factory=list, init=False)
    """The records whose entries are still readable, sorted by log index."""
    _last_read: tuple[int, JournalRecord] | None = field(default=None, init=False)
    """A cache of the most recently read record, with its sequence number."""

    def __attrs_post_init__(self) -> None:
        self.position = self._next = self._start

    # -- writing ---------------------------------------------------------------------------------

    @property
    def used(self) -> int:
        """The number of bytes that cannot be reused until the database is flushed."""
        used = self._next.offset - self._start.offset
        return used if used >= 0 else used + self.file.size

    @property
    def is_half_full(self) -> bool:
        return 2 * self.used > self.file.size

    def allocate(self, entries: Sequence[bytes]) -> Position:
        """Reserve space for a record with ``entries`` and return its position.

        Raises :exc:`JournalFull` if there is no room until the database is flushed.
        """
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
        """Return whether the bytes from ``offset`` to ``end`` can be used for the next record.

        ``offset`` is just after the previous record, or is the start of the second page if the
        journal wraps around.  At least one page always stays free, so that a full journal can be
        distinguished from an empty one.
        """
        start = self._start.offset
        following = self._next.offset
        if self._next.sequence == self._start.sequence:
            return end <= self.file.size
        if start < following:
            return end <= self.file.size if offset == following else end < start
        return offset == following and end < start

    def _overwrite(self, offset: int, end: int) -> None:
        """Forget the records in the byte range ``offset`` to ``end``, and all older records."""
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

    def write(self, position: Position, record: JournalRecord) -> None:
        """Write a record at the position from :meth:`allocate`, and sync it.

        Raises :exc:`OSError` on a disk error.
        """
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

    def add(self, position: Position, record: JournalRecord, term_before: int) -> None:
        """Make a record visible to readers, after it has been written."""
        size = sum(map(len, record.entries))
        end = position.offset + _pages(_HEAD.size + 4 * len(record.entries) + size)
        self.position = Position(position.sequence + 1, end)
        if record.entries:
            self._truncate(record.first)
            last = record.first + len(record.entries)
            self._extents.append(Extent(position, term_before, record.first, last, size))

    def _truncate(self, first: int) -> None:
        """Drop the entries at index ``first`` and later, because a new record replaces them."""
        while self._extents and self._extents[-1].first >= first:
            self._extents.pop()
        if self._extents:
            self._extents[-1].end = min(self._extents[-1].end, first)

    def release(self, position: Position) -> None:
        """Allow the records before ``position`` to be overwritten, after a database flush."""
        self._start = position

    def forget(self, index: int) -> None:
        """Stop tracking the records that have no entries after log index ``index``."""
        count = next((at for at, each in enumerate(self._extents) if each.end > index + 1), None)
        del self._extents[:count]

    def restart(self) -> None:
        """Treat the journal as empty: no record is readable, and all space can be reused."""
        self._extents.clear()
        self._start = self.position = self._next

    # -- reading ---------------------------------------------------------------------------------

    @property
    def oldest(self) -> Extent | None:
        """The oldest record whose entries are still readable, or None."""
        return self._extents[0] if self._extents else None

    def extents(self, low: int, high: int) -> list[Extent]:
        """Return the records that hold any entry with ``low <= index < high``."""
        return [each for each in self._extents if each.end > low and each.first < high]

    def read(self, index: int) -> Sequence[bytes]:
        """Return the encoded entries from ``index`` to the end of the record that holds that entry.

        The result is empty if the journal does not have the entry.  Raises :exc:`StoreDamaged` if
        the record is corrupt, or :exc:`OSError` on a disk error.
        """
        place = bisect_right(self._extents, index, key=lambda each: each.first) - 1
        if place < 0 or index >= self._extents[place].end:
            return ()
        extent = self._extents[place]
        if self._last_read is None or self._last_read[0] != extent.position.sequence:
            self._last_read = extent.position.sequence, self.load(extent)
        return self._last_read[1].entries[index - extent.first : extent.end - extent.first]

    def load(self, extent: Extent) -> JournalRecord:
        """Read a record from disk.  This can be called from any thread.

        Raises :exc:`StoreDamaged` if the record is corrupt, or :exc:`OSError` on a disk error.
        """
        found = self._read(extent.position)
        if found is None:
            raise StoreDamaged(f"record {extent.position.sequence} of the journal cannot be read")
        return found

    def release_memory(self) -> None:
        self._last_read = None

    def recover(self) -> Iterator[tuple[Position, JournalRecord]]:
        """Yield the records that were written after the database's checkpoint.

        The caller must pass each record to :meth:`add` before it asks for the next record.  Raises
        :exc:`StoreDamaged` if a record is missing, or :exc:`OSError` on a disk error.
        """
        while (found := self._find_next()) is not None:
            yield found
            self._next = self.position
        self._check_end()

    def _places_of_next(self) -> list[Position]:
        """Return the positions where the next record could be.

        It follows the previous record, or starts on the second page if the journal wrapped around.
        """
        offsets = dict.fromkeys((self._next.offset, PAGE))
        return [Position(self._next.sequence, offset) for offset in offsets]

    def _find_next(self) -> tuple[Position, JournalRecord] | None:
        for position in self._places_of_next():
            record = self._read(position)
            if record is not None:
                return position, record
        return None

    def _check_end(self) -> None:
        """Check that no valid record follows the point where recovery stopped.

        Each record is synced before the next is written, so a crash cannot leave a gap in the
        sequence numbers.  A gap means that the file is corrupt, and that acknowledged writes are
        missing.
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
        """Return the position of a torn or corrupt record after the last valid record, or None.

        Raises :exc:`OSError` on a disk error.
        """
        for position in self._places_of_next():
            page = self.file.read(position.offset, PAGE)
            sequence = _SEQUENCE.pack(position.sequence)
            if page[_SEQUENCE_AT:].startswith(sequence):
                return position
            # The corruption may be in the sequence number itself.  Check whether the record would
            # be valid with the expected number.
            mended = page[:_SEQUENCE_AT] + sequence + page[_SEQUENCE_AT + _SEQUENCE.size :]
            if self._decode(position, mended) is not None:
                return position
        return None

    def _read(self, position: Position) -> JournalRecord | None:
        """Return the record at ``position``, or None if there is no valid record there."""
        return self._decode(position, self.file.read(position.offset, PAGE))

    def _decode(self, position: Position, block: bytes) -> JournalRecord | None:
        """Decode the record whose first page is ``block``, or return None if it is not valid."""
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
        return JournalRecord(HardState(*hard), first, entries)


def peek(path: Path) -> tuple[bytes, int]:
    """Return a journal's instance ID and last log index, without its database or any change.

    Raises :exc:`StoreDamaged` or :exc:`OSError`.
    """
    with closing(JournalFile(path)) as file:
        named = re.search(rb"directory ((?:[0-9a-f]{2})+)\n", file.read(0, PAGE))
        if named is None or file.size < 2 * PAGE or file.size % PAGE:
            raise StoreDamaged(f"{path} is not a journal")
        instance_id = bytes.fromhex(named[1].decode())
        # Each round through the file begins on its second page.
        (sequence,) = _SEQUENCE.unpack_from(file.read(PAGE, PAGE), _SEQUENCE_AT)
        journal = Journal(file, secret_of(instance_id), Position(sequence))
        last = 0
        for position, record in journal.recover():
            journal.add(position, record, 0)
            if record.entries:
                last = record.first + len(record.entries) - 1
            last = max(last, record.hard_state.commit)
    if not last:
        raise StoreDamaged(f"{path} does not show where the log ends")
    return instance_id, last


def _pages(size: int) -> int:
    """Return ``size`` rounded up to whole pages."""
    return size + -size % PAGE
