"""Describes the sender's files with sizes and checksums, and compares the receiver's with them.

Both sides read the files for this.  A checksum of the parts would repeat any mistake in them.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterable, Iterator
from functools import partial

from uring.client.named_rings.errors import DamagedCopy
from uring.client.named_rings.folders.extents import find_extents
from uring.client.named_rings.folders.pieces import PIECE_BYTES, Check, decode_copies
from uring.client.named_rings.folders.snapshot import Snapshot
from uring.client.named_rings.folders.tree import shown

try:
    from zlib_ng.zlib_ng import crc32
except ImportError:  # uring-client gets the same checksums, only more slowly
    from zlib import crc32  # type: ignore[assignment]

BATCH_BYTES = 16 << 20
CHECKS_MAX = 200
"""The limits of one piece's checks, so that no piece takes long to load."""
ZEROS_BYTES_MAX = 16 << 20
"""How much of a hole is read if it is reported as data, as by a system that cannot find holes."""
_ZEROS_SPEEDUP = 16
"""Roughly how much faster a hole is read than data on a disk."""
_READ_BYTES = 256 << 10
"""Little enough to stay in the CPU's cache until its checksum is computed."""


def damaged(name: bytes, fault: str) -> DamagedCopy:
    return DamagedCopy(
        f"the copy of {shown(os.fsdecode(name))} {fault}; pieces are missing or damaged, so check "
        "both workers' packages and disks"
    )


def describe(snapshot: Snapshot, path: str) -> Iterator[Check]:
    """Yield the check of a subfolder, or checks that cover every byte of a file."""
    name = os.fsencode(os.path.relpath(path, snapshot.folder))
    status = snapshot.entries[path]
    size = status.st_size
    create_check = partial(Check, name, status.st_mode, size)
    if stat.S_ISDIR(status.st_mode) or not size:
        yield create_check(0, 0)
        return
    with open(path, "rb", buffering=0) as file:
        end = 0
        for first, stop in list(find_extents(file.fileno(), 0, size)):
            if end < first:
                yield create_check(end, first)
            for start in range(first, stop, PIECE_BYTES):
                end = min(start + PIECE_BYTES, stop)
                yield create_check(start, end, _checksum(file.fileno(), start, end))
        if end < size:
            yield create_check(end, size)


def describe_piece(piece: bytes) -> Iterator[Check]:
    """Yield checks for what a piece contains, because senders before 0.13 send none."""
    for part in decode_copies(piece):
        end = part.offset + len(part.data)
        size = end if part.is_last else None
        yield Check(part.path, part.mode, size, part.offset, end, crc32(part.data))


def split_checks(checks: Iterable[Check]) -> Iterator[list[Check]]:
    """Yield the checks for each piece."""
    batch: list[Check] = []
    cost = 0
    for check in checks:
        if cost >= BATCH_BYTES or len(batch) >= CHECKS_MAX:
            yield batch
            batch = []
            cost = 0
        batch.append(check)
        length = check.end - check.start
        is_hole = check.checksum is None
        cost += min(length, ZEROS_BYTES_MAX) // _ZEROS_SPEEDUP if is_hole else length
    yield batch


def verify_file(path: str, check: Check) -> None:
    """Raise DamagedCopy unless the file at ``path`` passes the check."""
    try:
        with open(path, "rb", buffering=0) as file:
            size = os.fstat(file.fileno()).st_size
            if check.size not in (None, size):
                raise damaged(check.path, f"has {size} bytes instead of {check.size}")
            if not _has_content(file.fileno(), check):
                raise damaged(check.path, f"differs between bytes {check.start} and {check.end}")
    except FileNotFoundError:
        raise damaged(check.path, "has not arrived") from None


def _has_content(descriptor: int, check: Check) -> bool:
    if check.checksum is not None:
        return _checksum(descriptor, check.start, check.end) == check.checksum
    # This file system may have larger blocks than the sender's, and so store some of the zeros.
    return all(
        data == bytes(len(data))
        for start, end in find_extents(descriptor, check.start, check.end)
        for data in _read(descriptor, start, min(end, start + ZEROS_BYTES_MAX))
    )


def _checksum(descriptor: int, start: int, end: int) -> int:
    checksum = 0
    for data in _read(descriptor, start, end):
        checksum = crc32(data, checksum)
    return checksum


def _read(descriptor: int, start: int, end: int) -> Iterator[bytes]:
    while start < end and (data := os.pread(descriptor, min(_READ_BYTES, end - start), start)):
        yield data
        start += len(data)
