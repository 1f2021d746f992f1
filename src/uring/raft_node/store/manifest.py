"""Finds the incomplete record that a power cut can leave at the end of LevelDB's MANIFEST.

A MANIFEST has the format of LevelDB's write-ahead logs (doc/log_format.md in its source): blocks of
32 KiB that hold fragments.  Each fragment begins with a masked CRC-32C over type and content (4
bytes), the length of the content (2) and the type (1), all little-endian.  A record is one fragment
or several.

After a power cut, any of the pages that were not synced may be missing: they read as zeros, or the
file ends before them.  LevelDB syncs each record before it writes the next one, so only the last
record can be incomplete.  LevelDB would refuse such a file, or skip the missing part silently, so
the incomplete record has to be removed first.  This is safe, because LevelDB deletes the files that
a record replaces only after it has synced the record.
"""

from __future__ import annotations

import re
import struct
from collections.abc import Iterator
from pathlib import Path

from uring.raft_node.store.failures import StoreDamaged

BLOCK = 32 * 1024
SECTOR = 512
"""The smallest part of a page that a disk writes as a whole."""
HEADER = struct.Struct("<IHB")
FULL, FIRST, MIDDLE, LAST = range(1, 5)

_EDIT = re.compile(rb"(?s)(?=.{6}[\x01\x02])")
"""Matches where a record may begin."""


def find_torn_record(path: Path) -> int | None:
    """Return where the incomplete last record of a MANIFEST begins, or None if there is none.

    Checksums are only computed where a sector may be missing, because that is slow in Python;
    LevelDB verifies all of them.  Raises :exc:`StoreDamaged` for damage that is not the result of a
    power cut.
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
    """Return begin and end of the last record that is complete according to its headers."""
    last = (0, 0)
    begin = at = 0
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
    """Return where the next fragment begins: no header is split between two blocks."""
    left = BLOCK - at % BLOCK
    return at + left if left < HEADER.size else at


def _read_header(data: bytes, at: int) -> tuple[int, int, int] | None:
    """Return type, begin and end of the fragment that follows ``at``; None if none can be there."""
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
    """Return the begin of the first fragment from ``at`` on that has a wrong checksum."""
    while (fragment := _read_header(data, at)) and _is_intact(data, *fragment[1:]):
        at = fragment[2]
    return _align(at)


def _lacks_sector(data: bytes, begin: int, end: int) -> bool:
    """Tell whether a sector has only zeros in the part between ``begin`` and ``end``."""
    starts = (begin, *range(begin - begin % SECTOR + SECTOR, end, SECTOR))
    return any(not data[at : min(at - at % SECTOR + SECTOR, end)].strip(b"\0") for at in starts)


def _is_torn(data: bytes, at: int) -> bool:
    """Tell whether missing pages explain why there is no intact fragment at ``at``.

    Otherwise, the fragment is damaged.  A damaged length may even exceed the end of the file.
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
    """Yield the masked CRC-32C of the first byte, of the first two, and so on."""
    value = 0xFFFFFFFF
    for byte in data:
        value = _TABLE[(value ^ byte) & 0xFF] ^ (value >> 8)
        crc = value ^ 0xFFFFFFFF
        yield ((crc >> 15 | crc << 17) + 0xA282EAD8) & 0xFFFFFFFF


def checksum(data: bytes) -> int:
    """Return the masked CRC-32C of a fragment's type and content."""
    return list(_checksums(data))[-1]
