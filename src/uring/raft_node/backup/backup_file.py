"""The format of backup files.

A backup consists of :data:`MAGIC`; a manifest (JSON); chunks of records, as in snapshots; an empty
block; a summary (JSON) with the number of records and bytes and their SHA-256; and the SHA-256 of
everything before it.  Manifest, chunks and summary each follow their length (4 bytes).
"""

from __future__ import annotations

import hashlib
import struct
from collections.abc import Iterator
from typing import Any, BinaryIO

import msgspec
from attrs import define, field
from msgspec import Struct

MAGIC = b"uring-backup 1\n"
BLOCK_BYTES_MAX = 1 << 30
"""More than any chunk: it has one record, or several with 256 KiB together.  All changes of one
transaction are in the same record."""
_LENGTH = struct.Struct(">I")
_DIGEST_BYTES = 32
_FIRST_KEY_OF_FORMAT_1 = b"\x01applied"


class Manifest(Struct, frozen=True):
    cluster: str
    node: int
    index: int
    term: int
    revision: int
    taken: float
    """The node's wall clock, in seconds since 1970."""
    version: str
    cluster_version: int = msgspec.field(default=1, name="level")
    """A program that supports only a lower one cannot restore the backup."""


class Summary(Struct, frozen=True):
    records: int
    bytes: int
    sha256: str


class BackupDamaged(ValueError):
    """The file is not a complete backup."""


def block(data: bytes) -> bytes:
    """Return ``data`` after its length."""
    return _LENGTH.pack(len(data)) + data


def padded(summary: bytes, size: int) -> bytes:
    """Return the summary for a file that has ``size`` bytes so far, with spaces at its end.

    ``etcdctl snapshot save`` accepts only files that have a checksum after a multiple of 512 bytes.
    """
    return summary + b" " * (-(size + 2 * _LENGTH.size + len(summary)) % 512)


@define
class BackupReader:
    """Reads a backup from a file, and checks that it is complete."""

    _file: BinaryIO
    manifest: Manifest = field(init=False)
    summary: Summary | None = field(default=None, init=False)
    """None before the last chunk."""
    _hash: Any = field(factory=hashlib.sha256, init=False)
    _first_chunk: bytes = field(init=False)

    def __attrs_post_init__(self) -> None:
        if self._take(len(MAGIC)) != MAGIC:
            raise BackupDamaged("this is not a uring backup, or it has an unsupported version")
        self.manifest = _decoded(self._next_block(), Manifest)
        self._first_chunk = self._next_block()

    @property
    def has_format_1(self) -> bool:
        """Whether ``format1`` must convert the records.  The manifest does not tell."""
        return self._first_chunk.startswith(_FIRST_KEY_OF_FORMAT_1, 2 * _LENGTH.size)

    def chunks(self) -> Iterator[bytes]:
        """Yield every chunk.  Raises BackupDamaged, at the latest after the last one."""
        chunk = self._first_chunk
        while chunk:
            yield chunk
            chunk = self._next_block()
        self.summary = _decoded(self._next_block(), Summary)
        expected = self._hash.digest()
        if self._file.read(_DIGEST_BYTES + 1) != expected:
            raise BackupDamaged("the checksum is wrong, or there is data after the end")

    def verify(self) -> Manifest:
        """Read the whole backup, and return its manifest.  Raises BackupDamaged."""
        for _ in self.chunks():
            pass
        return self.manifest

    def _next_block(self) -> bytes:
        (size,) = _LENGTH.unpack(self._take(_LENGTH.size))
        if size > BLOCK_BYTES_MAX:
            raise BackupDamaged(f"the backup has a block of {size} bytes, which is impossible")
        return self._take(size)

    def _take(self, size: int) -> bytes:
        data = self._file.read(size)
        if len(data) != size:
            raise BackupDamaged("the backup is incomplete: its end is missing")
        self._hash.update(data)
        return data


def _decoded(data: bytes, kind: type[Any]) -> Any:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
        raise BackupDamaged(f"the header or the end cannot be read: {problem}") from None
