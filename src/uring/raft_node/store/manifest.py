"""Finds the torn record that a power cut can leave at the end of LevelDB's MANIFEST.

A MANIFEST has the same format as LevelDB's write-ahead logs (doc/log_format.md in its source).  A
record is split into one or more fragments, which are stored in blocks of 32 KiB.  A fragment's
header has a masked CRC-32C of the type and content (4 bytes), the content's length (2 bytes) and
the type (1 byte), all little-endian.

After a power cut, any unsynced page may be missing: it reads as zeros, or the file ends before it.
LevelDB syncs each record before it writes the next, so only the last record can be torn.  LevelDB
would refuse to open such a file, or silently skip the missing part, so the torn record has to be
removed first.  That is safe, because LevelDB deletes the files that a record makes obsolete only
after it has synced the record.
"""

import re
import struct
from collections.abc import Iterator
from pathlib import Path

from uring.raft_node.store.failures import StoreDamaged

BLOCK = 32 * 1024
SECTOR = 512
"""The smallest unit, in bytes, that a disk writes atomically."""
HEADER = struct.Struct("<IHB")
FULL, FIRST, MIDDLE, LAST = range(1, 5)

_EDIT = re.compile(rb"(?s)(?=.{6}[\x01\x02])")
"""Matches every offset where a record could start: a header with the type FULL or FIRST."""


def find_torn_record(path: Path) -> int | None:
    """Return the offset of a MANIFEST's torn last record, or None if no record is torn.

    Raises :exc:`StoreDamaged` for corruption that a power cut cannot explain.  Checksums are slow
    in Python, so they are verified only where a disk sector may be missing.  LevelDB verifies all
    checksums anyway when it opens the file.
    """
    data = path.read_bytes()
    begin, end = _find_last_record(data)
    if end == len(data) and not _lacks_sector(data, begin, end):
        return None
    broken = _skip_intact(data, begin)
    if broken >= end:
        begin = _align(end)
    if begin >= len(data):
        return None
    if not _is_torn(data, broken):
        raise StoreDamaged(f"{path.name}: the record at {begin} is damaged")
    for found in _EDIT.finditer(data, begin + 1):
        fragment = _read_header(data, found.start())
        if fragment and fragment[0] in (FULL, FIRST) and _is_intact(data, *fragment[1:]):
            raise StoreDamaged(f"{path.name}: records follow the incomplete one at {begin}")
    return begin


def _find_last_record(data: bytes) -> tuple[int, int]:
    """Return the start and end offsets of the last record whose fragment headers are complete."""
    last = (0, 0)
    begin = 0
    at = 0
    expected = (FULL, FIRST)
    while (fragment := _read_header(data, at)) and fragment[0] in expected:
        kind, start, at = fragment
        if kind in (FULL, FIRST):
            begin = start
        if kind in (FULL, LAST):
            last = (begin, at)
            expected = (FULL, FIRST)
        else:
            expected = (MIDDLE, LAST)
    return last


def _align(at: int) -> int:
    """Return ``at``, or the start of the next block if no fragment header fits at ``at``."""
    left = BLOCK - at % BLOCK
    return at + left if left < HEADER.size else at


def _read_header(data: bytes, at: int) -> tuple[int, int, int] | None:
    """Return the type, start and end of the fragment at ``at``, or None if it is invalid."""
    at = _align(at)
    if at + HEADER.size > len(data):
        return None
    _, length, kind = HEADER.unpack_from(data, at)
    end = at + HEADER.size + length
    if FULL <= kind <= LAST and end <= min(len(data), at - at % BLOCK + BLOCK):
        return kind, at, end
    return None


def _is_intact(data: bytes, begin: int, end: int) -> bool:
    return HEADER.unpack_from(data, begin)[0] == checksum(data[begin + HEADER.size - 1 : end])


def _skip_intact(data: bytes, at: int) -> int:
    """Return the offset of the first fragment at or after ``at`` that is missing or corrupt."""
    while (fragment := _read_header(data, at)) and _is_intact(data, *fragment[1:]):
        at = fragment[2]
    return _align(at)


def _lacks_sector(data: bytes, begin: int, end: int) -> bool:
    """Return whether ``data[begin:end]`` is all zeros within one of the disk sectors it spans.

    That is how a sector looks if it was never written.
    """
    starts = (begin, *range(begin - begin % SECTOR + SECTOR, end, SECTOR))
    return any(not data[at : min(at - at % SECTOR + SECTOR, end)].strip(b"\0") for at in starts)


def _is_torn(data: bytes, at: int) -> bool:
    """Return whether the invalid fragment at ``at`` is a torn write, rather than corruption.

    A fragment that extends past the end of the file looks torn, but its length field could be
    corrupt instead.  To detect that, the checksum is tried with every possible length.  If one
    matches, the fragment was written completely, and so is corrupt.
    """
    end = min(at - at % BLOCK + BLOCK, len(data))
    if at + HEADER.size > end:
        return True
    crc, length, kind = HEADER.unpack_from(data, at)
    if FULL <= kind <= LAST and crc in _checksums(data[at + HEADER.size - 1 : end]):
        return False
    return at + HEADER.size + length > end == len(data) or _lacks_sector(data, at, end)


def _remainder(value: int) -> int:
    for _ in range(8):
        value = (value >> 1) ^ 0x82F63B78 if value & 1 else value >> 1
    return value


_TABLE = tuple(map(_remainder, range(256)))


def _checksums(data: bytes) -> Iterator[int]:
    """Yield the masked CRC-32C of every non-empty prefix of ``data``, shortest first."""
    value = 0xFFFFFFFF
    for byte in data:
        value = _TABLE[(value ^ byte) & 0xFF] ^ (value >> 8)
        crc = value ^ 0xFFFFFFFF
        yield ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF


def checksum(data: bytes) -> int:
    """Return the masked CRC-32C of a fragment's type and content."""
    return list(_checksums(data))[-1]
