"""The format in which files travel between workers, and the checks that they have arrived intact.

A piece is a MessagePack list of one or more *parts*, each a subfolder or a range of a file.  Every
file has a part at offset 0, which creates it.  If it ends with a hole, one zero byte marks its end.

A dump ends with a list of its files and their checksums, which the code calls its manifest.  That
is sent in *pages*: the first in the last piece with data, and each further one in its own piece.
Every piece needs a part, so those extra pieces repeat the last file's final byte as padding.
"""

import os
import stat
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Annotated

import msgspec

from uring.client.named_rings.errors import DamagedCopy, shown
from uring.client.ring_files.folders.files import Snapshot, find_extents

PIECE_BYTES = 1 << 20
PARTS_MAX = 100
"""The most files in one piece.  Each needs a sync, and a piece must be loaded in a few seconds."""
BLOCK_BYTES = 4096
END_OF_HOLE = memoryview(b"\0")

type _Count = Annotated[int, msgspec.Meta(ge=0)]


class Check(msgspec.Struct, array_like=True, gc=False):
    """One item that a move's receiver verifies: a subfolder, or the checksum of a file's range."""

    path: bytes
    mode: int
    size: _Count
    start: _Count
    end: _Count
    checksum: int | None = None
    """The range's CRC-32, or None for a hole."""


class Page(msgspec.Struct, array_like=True):
    """A batch of the checksums that end a dump, which the receiver verifies in one step."""

    number: _Count
    checks: list[Check]


class Header(msgspec.Struct, array_like=True):
    is_first: bool
    is_last: bool
    size: _Count
    entries: _Count
    page: Page | None = None
    mode: int | None = None


class Part(msgspec.Struct, array_like=True):
    path: bytes
    mode: int
    modified_ns: int
    offset: _Count = 0
    data: memoryview = memoryview(b"")  # unlike bytes, a view is decoded without a copy
    """The bytes of the file that this part carries."""
    is_last: bool = True
    header: Header | None = None


_DECODER = msgspec.msgpack.Decoder(Annotated[list[Part], msgspec.Meta(min_length=1)])


def encode(header: Header, parts: list[Part]) -> bytes:
    return msgspec.msgpack.encode([msgspec.structs.replace(parts[0], header=header), *parts[1:]])


def decode(piece: bytes) -> list[Part]:
    try:
        return _DECODER.decode(piece)
    except msgspec.DecodeError:
        raise ValueError(
            "the piece is not FolderStorage's; all workers need that storage"
        ) from None


def add_manifest(header: Header, parts: list[Part], pages: list[list[Check]]) -> Iterator[bytes]:
    """Yield a dump's last pieces, one for each page of checksums.  The first also has ``parts``."""
    replace = msgspec.structs.replace
    *others, last = parts
    for number, checks in enumerate(pages):
        is_last = number == len(pages) - 1
        header = replace(header, is_last=is_last, page=Page(number, checks))
        yield encode(header, [*others, replace(last, is_last=is_last)])
        header.is_first = False
        others = []
        last = replace(last, offset=last.offset + len(last.data[:-1]), data=last.data[-1:])


def remove_padding(parts: list[Part], page: Page | None) -> list[Part]:
    """Return a piece's parts, without the dummy part that a piece of only checksums carries."""
    if page is None:
        return parts
    return [] if page.number else [*parts[:-1], msgspec.structs.replace(parts[-1], is_last=True)]


def path_within(folder: str, name: bytes) -> str:
    """Return the path of ``name`` in ``folder``.  Raises ValueError if it would be outside."""
    path = os.path.join(folder, os.fsdecode(name))
    is_plain = not {b"", b".", b".."} & {*name.split(b"/")} and b"\0" not in name
    if not is_plain or os.path.realpath(path) != path:
        raise ValueError(f"a piece names the path {name[:100]!r}, which is outside its folder")
    return path


def space_for(length: int) -> int:
    return length + -length % BLOCK_BYTES


# -- sizes and checksums ---------------------------------------------------------------------------
#
# Both the sender and the receiver read the files for these.  A checksum of the parts would repeat
# any mistake in them.
#
# The checksum is CRC-32, because it guards against accidents, and the vnode is closed while it is
# computed.  The sender keeps all checks in memory, which takes about 200 bytes for each range.

try:
    from zlib_ng.zlib_ng import crc32
except ImportError:  # uring-client gets the same checksums, only more slowly
    from zlib import crc32  # type: ignore[assignment]

BATCH_BYTES = 16 << 20
CHECKS_MAX = 200
"""The most checksums in one piece, so that the receiver can verify them quickly."""
ZEROS_BYTES_MAX = 16 << 20
"""How much of a hole the receiver reads to verify it, if its file system cannot find holes."""
_ZEROS_SPEEDUP = 16
"""Roughly how many times faster a sparse file's hole is verified than the same amount of data."""
_READ_BYTES = 256 << 10
"""How many bytes are read at a time for a checksum.  So few stay in the CPU's cache."""


def damaged(name: bytes, fault: str) -> DamagedCopy:
    return DamagedCopy(
        f"the copy of {shown(os.fsdecode(name))} {fault}; pieces are missing or damaged, so check "
        "both workers' packages and disks"
    )


def describe(snapshot: Snapshot, path: str) -> Iterator[Check]:
    """Yield what the receiver must verify: a subfolder's name, or checksums for a whole file."""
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


def split_checks(checks: Iterable[Check]) -> Iterator[list[Check]]:
    """Divide the checksums into batches that the receiver can verify quickly, one per piece."""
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
    try:
        with open(path, "rb", buffering=0) as file:
            size = os.fstat(file.fileno()).st_size
            if check.size != size:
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
