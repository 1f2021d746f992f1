"""The format of backup files.

A backup consists of these parts, in order:

- :data:`MAGIC`
- the manifest (JSON)
- chunks of records, in the same format as in snapshots
- an empty block, which marks the end of the chunks
- the summary (JSON), with the records' count, size and SHA-256
- the SHA-256 of everything before it

The manifest, each chunk and the summary are blocks: they are prefixed with a 4-byte length.
"""

import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Any, BinaryIO

import msgspec
from attrs import define, field
from msgspec import Struct

from uring.raft_node.members.succession import Succession
from uring.raft_node.store.background_hash import BackgroundHash

MAGIC = b"uring-backup 1\n"
BLOCK_BYTES_MAX = 1 << 30
"""The maximum length of a block, in bytes.  A longer block means that the file is corrupt.

A chunk is normally at most 1 MiB.  The limit is much higher because one record, which is never
split, can hold all the changes of a transaction.
"""
_LENGTH = struct.Struct(">I")
_DIGEST_BYTES = 32
_READ_BYTES = 1 << 20
_FIRST_KEY_OF_FORMAT_1 = b"\x01applied"


class Manifest(Struct, frozen=True):
    cluster: str
    node: int
    index: int
    term: int
    revision: int
    taken: float
    """When the backup was taken, as a Unix timestamp from the node's wall clock."""
    version: str
    cluster_version: int = msgspec.field(default=1, name="level")
    """The cluster version.  A release that does not support it cannot restore the backup."""
    instance: str = ""
    """The instance ID of the node's data directory.  A stored backup may lack it."""
    succession: Succession = Succession()
    """A copy of the state's record, so that backups can be compared without reading them."""


class Summary(Struct, frozen=True):
    records: int
    bytes: int
    sha256: str


class BackupDamaged(ValueError):
    """The file is not a complete backup."""


def block(data: bytes) -> bytes:
    """Return ``data`` prefixed with its length."""
    return _LENGTH.pack(len(data)) + data


def padded(summary: bytes, size: int) -> bytes:
    """Pad ``summary`` with spaces, so that the final checksum starts at a multiple of 512 bytes.

    ``etcdctl snapshot save`` rejects a file whose checksum is not aligned this way.  ``size`` is
    the number of bytes that have been written so far.
    """
    return summary + b" " * (-(size + 2 * _LENGTH.size + len(summary)) % 512)


@define
class BackupReader:
    """Reads a backup from a file, and checks that it is complete."""

    _file: BinaryIO
    _verifies: bool = True
    """If False, the checksum is ignored.  Computing it takes most of the time."""
    manifest: Manifest = field(init=False)
    _hash: BackgroundHash = field(factory=BackgroundHash, init=False)
    _first_chunk: bytes = field(init=False)

    def __attrs_post_init__(self) -> None:
        if self._take(len(MAGIC)) != MAGIC:
            raise BackupDamaged("this is not a uring backup, or it has an unsupported version")
        self.manifest = _decoded(self._next_block(), Manifest)
        self._first_chunk = self._next_block()

    @property
    def has_format_1(self) -> bool:
        """Whether the records are in storage format 1, and must be converted by ``format1``.

        The manifest does not record the format, so it is detected from the first key.
        """
        return self._first_chunk.startswith(_FIRST_KEY_OF_FORMAT_1, 2 * _LENGTH.size)

    def chunks(self) -> Iterator[bytes]:
        """Yield every chunk, and raise BackupDamaged if the file is truncated or corrupt.

        The checksum is verified only after the last chunk has been yielded.
        """
        chunk = self._first_chunk
        while chunk:
            yield chunk
            chunk = self._next_block()
        _decoded(self._next_block(), Summary)  # only to check it
        if self._verifies and self._file.read(_DIGEST_BYTES + 1) != self._hash.digest():
            raise BackupDamaged("the checksum is wrong, or there is data after the end")

    def verify(self) -> Manifest:
        """Verify the whole backup and return its manifest.  Raise BackupDamaged if it is
        corrupt.
        """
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
        if self._verifies:
            self._hash.update(data)
        return data


@define
class GrowingBackup:
    """Verifies a backup's file while it is being written, so that little is left for the end."""

    _file: BinaryIO
    hashed: int = field(default=0, init=False)
    """The number of bytes that have been read back."""
    _hash: BackgroundHash = field(factory=BackgroundHash, init=False)

    def read_back(self) -> None:
        """Hash what has been written, except for the end, which may be the checksum."""
        end = self._file.tell()
        self._file.seek(self.hashed)
        while (size := min(end - _DIGEST_BYTES - self.hashed, _READ_BYTES)) > 0:
            self._hash.update(self._file.read(size))
            self.hashed += size
        self._file.seek(end)

    def verify(self) -> Manifest:
        """Return the complete backup's manifest.  Raise BackupDamaged if the file is corrupt."""
        self.read_back()
        self._file.seek(0)
        manifest = BackupReader(self._file, verifies=False).manifest
        self._file.seek(self.hashed)
        if self._file.read() != self._hash.digest():
            raise BackupDamaged("the checksum is wrong, or the end is missing")
        return manifest


def read_manifest(path: Path) -> Manifest:
    """Return a backup's manifest without verifying the rest.  Raise BackupDamaged or OSError."""
    with path.open("rb") as file:
        return BackupReader(file, verifies=False).manifest


def _decoded(data: bytes, kind: type[Any]) -> Any:
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.MsgspecError, UnicodeDecodeError) as problem:
        raise BackupDamaged(f"the header or the end cannot be read: {problem}") from None
