"""Reads and writes pieces as workers of 0.11 do."""

import os
import stat

import msgspec

PIECE_BYTES = 1 << 20


class Part(msgspec.Struct, array_like=True):
    path: bytes
    mode: int
    modified_ns: int
    offset: int = 0
    data: bytes = b""
    is_last: bool = True


def dump(folder):
    for path in sorted(folder.rglob("*")):
        status = path.stat()
        about = bytes(path.relative_to(folder)), status.st_mode, status.st_mtime_ns
        content = b"" if path.is_dir() else path.read_bytes()
        for offset in range(0, len(content) + 1, PIECE_BYTES):
            data = content[offset : offset + PIECE_BYTES]
            yield msgspec.msgpack.encode([Part(*about, offset, data, len(data) < PIECE_BYTES)])


def load(folder, piece):
    for part in msgspec.msgpack.decode(piece, type=list[Part]):
        path = folder / os.fsdecode(part.path)
        if stat.S_ISDIR(part.mode):
            path.mkdir(exist_ok=True)
            continue
        with path.open("r+b" if part.offset else "wb") as file:
            file.seek(part.offset)
            file.write(part.data)
