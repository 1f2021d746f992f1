"""The format of a piece, which is a list of parts in MessagePack.

Workers of 0.11 send no header, and ignore it.  They create a file with the part at offset 0, and
never set its length.  So every file has such a part, and a final hole ends with one zero byte.
"""

from __future__ import annotations

import os
from typing import Annotated, TypeAlias

import msgspec

PIECE_BYTES = 1 << 20
PARTS_MAX = 100
"""The most files in one piece.  Each needs a sync, and a piece must be loaded in a few seconds."""
BLOCK_BYTES = 4096
"""The unit in which most file systems allocate space."""
END_OF_HOLE = memoryview(b"\0")

_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]


class Header(msgspec.Struct, array_like=True):
    """A piece's place in its dump, and the totals of that dump."""

    is_first: bool
    is_last: bool
    size: _Count
    """The disk space that the vnode needs."""
    entries: _Count
    """The number of its files and subfolders."""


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
