"""The format of a piece, which is a list of parts in MessagePack.

Workers of 0.11 send no header, and ignore it.  They create a file with the part at offset 0, and
never set its length.  So every file has such a part, and a final hole ends with one zero byte.

A dump ends with a manifest, which workers before 0.13 neither send nor read.  Its first page is in
the last piece with data, and each further page needs a piece of its own.  Those workers refuse a
piece without parts.  So for them, the last file or subfolder stays unfinished until the last page,
and each page repeats its final byte.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from typing import Annotated, TypeAlias

import msgspec

PIECE_BYTES = 1 << 20
PARTS_MAX = 100
"""The most files in one piece.  Each needs a sync, and a piece must be loaded in a few seconds."""
BLOCK_BYTES = 4096
"""The unit in which most file systems allocate space."""
END_OF_HOLE = memoryview(b"\0")

_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]


class Check(msgspec.Struct, array_like=True, gc=False):
    """A subfolder that must exist, or what a range of a file must contain."""

    path: bytes
    mode: int
    size: _Count | None
    """The size of the whole file, if it is known."""
    start: _Count
    end: _Count
    checksum: int | None = None
    """The range's CRC-32, or None for a hole."""


class Page(msgspec.Struct, array_like=True):
    """A section of the manifest, which the receiver verifies in one step."""

    number: _Count
    checks: list[Check]


class Header(msgspec.Struct, array_like=True):
    """A piece's place in its dump, and the totals of that dump."""

    is_first: bool
    is_last: bool
    size: _Count
    """The disk space that the vnode needs."""
    entries: _Count
    """The number of its files and subfolders."""
    page: Page | None = None


class Part(msgspec.Struct, array_like=True):
    """A subfolder, or a range of a file."""

    path: bytes
    mode: int
    modified_ns: int
    offset: _Count = 0
    data: memoryview = memoryview(b"")
    """Unlike bytes, a view is decoded without a copy."""
    is_last: bool = True
    header: Header | None = None
    """Only a piece's first part has one."""
    has_manifest: bool = False
    """Every part says so, or a piece that has lost its header would pass for an older worker's."""


class CopiedPart(Part):
    data: bytes = b""  # type: ignore[assignment]


_DECODER = msgspec.msgpack.Decoder(Annotated[list[Part], msgspec.Meta(min_length=1)])
_COPYING_DECODER = msgspec.msgpack.Decoder(list[CopiedPart])


def encode(header: Header, parts: list[Part]) -> bytes:
    return msgspec.msgpack.encode([msgspec.structs.replace(parts[0], header=header), *parts[1:]])


def decode(piece: bytes) -> list[Part]:
    try:
        return _DECODER.decode(piece)
    except msgspec.DecodeError:
        raise ValueError(
            "the piece is not FolderStorage's; all workers need that storage"
        ) from None


def decode_copies(piece: bytes) -> list[CopiedPart]:
    """Decode a valid piece again, without relying on views."""
    return _COPYING_DECODER.decode(piece)


def add_manifest(header: Header, parts: list[Part], pages: list[list[Check]]) -> Iterator[bytes]:
    """Yield the pieces that end a dump, one for each page.  The first one has ``parts``."""
    replace = msgspec.structs.replace
    *others, last = parts
    for number, checks in enumerate(pages):
        is_last = number == len(pages) - 1
        header = replace(header, is_last=is_last, page=Page(number, checks))
        yield encode(header, [*others, replace(last, is_last=is_last)])
        header.is_first = False
        others = []
        # With an empty part instead, 0.12 would lose a final hole.
        last = replace(last, offset=last.offset + len(last.data[:-1]), data=last.data[-1:])


def remove_padding(parts: list[Part], page: Page | None) -> list[Part]:
    """Undo what :func:`add_manifest` does for older workers."""
    if page is None:
        return parts
    return [] if page.number else [*parts[:-1], msgspec.structs.replace(parts[-1], is_last=True)]


def path_within(folder: str, name: bytes) -> str:
    """Return the path of a part.  Raises ValueError if that is outside ``folder``."""
    path = os.path.join(folder, os.fsdecode(name))
    is_plain = not {b"", b".", b".."} & {*name.split(b"/")} and b"\0" not in name
    if not is_plain or os.path.realpath(path) != path:
        raise ValueError(f"a piece names the path {name[:100]!r}, which is outside its folder")
    return path


def space_for(length: int) -> int:
    """Round a length up to whole blocks."""
    return length + -length % BLOCK_BYTES
