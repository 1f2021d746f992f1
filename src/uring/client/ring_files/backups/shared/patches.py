"""A *patch* is a chunk with some blocks of a database, each after its offset.

A restore writes a file's whole chunks, and then its patches, in the order of its entry.  So many
scattered writes cost one small chunk, instead of a megabyte each.  The entry also has a checksum of
the result, its :class:`FileDigest`, because intact chunks do not prove that they fit together.
"""

import hashlib
import os
import zlib
from collections.abc import Callable, Iterable, Iterator
from io import FileIO

from uring.client.ring_files.backups.shared.format import CHUNK_BYTES

BLOCK_BYTES = 1 << 12
BLOCKS_PER_PATCH = 255
"""The most blocks that fit into a chunk's 1 MiB together with their offsets."""
_OFFSET_BYTES = 8
_RECORD_BYTES = _OFFSET_BYTES + BLOCK_BYTES
_CHECKSUM_BYTES = 4


def make_patch(file: FileIO, offsets: Iterable[int]) -> bytes:
    """Return a patch with the file's blocks at ``offsets``, which must be in ascending order."""
    descriptor = file.fileno()
    return b"".join(
        offset.to_bytes(_OFFSET_BYTES) + os.pread(descriptor, BLOCK_BYTES, offset)
        for offset in offsets
    )


def read_patch(patch: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the offset in the file, and the content, of each block in a patch."""
    for start in range(0, len(patch), _RECORD_BYTES):
        block_start = start + _OFFSET_BYTES
        yield int.from_bytes(patch[start:block_start]), patch[block_start : start + _RECORD_BYTES]


class FileDigest:
    """A file's checksum: the SHA-256 of the list of its blocks' CRC-32 values.

    It can be updated block by block, in any order.  So a pass reads only the changed blocks, and a
    backup can be verified without assembling the file on disk.
    """

    def __init__(self, size: int) -> None:
        self._checksums = bytearray()
        self.resize(size)

    @classmethod
    def of(cls, file: FileIO, heartbeat: Callable[[], None]) -> FileDigest:
        size = os.fstat(file.fileno()).st_size
        digest = cls(size)
        for offset in range(0, size, CHUNK_BYTES):
            digest.update(offset, os.pread(file.fileno(), CHUNK_BYTES, offset))
            heartbeat()
        return digest

    def resize(self, size: int) -> None:
        length = len(range(0, size, BLOCK_BYTES)) * _CHECKSUM_BYTES
        self._checksums = self._checksums[:length].ljust(length, b"\0")

    def update(self, offset: int, data: bytes) -> None:
        """Recompute the checksums of the blocks in ``data``, which belongs at ``offset``."""
        view = memoryview(data)
        checksums = b"".join(
            zlib.crc32(view[start : start + BLOCK_BYTES]).to_bytes(_CHECKSUM_BYTES)
            for start in range(0, len(data), BLOCK_BYTES)
        )
        position = offset // BLOCK_BYTES * _CHECKSUM_BYTES
        self._checksums[position : position + len(checksums)] = checksums

    def hexdigest(self) -> str:
        return hashlib.sha256(self._checksums).hexdigest()
