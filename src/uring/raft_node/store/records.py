"""The layout of the LevelDB database: its keys, and the encoding of its metadata records.

Integers in keys are big-endian, so that keys sort numerically.  A metadata record is a CRC-32 of
the key and the content, followed by the content as MessagePack.  Log entries have their own
checksum (see :mod:`uring.raft_node.raft.encoding`).  The replicated state relies on LevelDB's block
checksums, which every read verifies.
"""

import zlib

import msgspec
from attrs import Factory, frozen
from msgspec import Struct

from uring.raft_node.raft.types import ConfState, HardState
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.journal import Position
from uring.raft_node.store.leveldb import Readable, read

FORMAT_VERSION = 2
"""The version of the data directory's format.  Increase it whenever an older release would misread
the directory."""

# Keys of this node's own metadata, which is not replicated.
FORMAT = b"\x00format"
IDENTITY = b"\x00identity"
INSTALLED = b"\x00installed"
"""Holds the index and term of the last snapshot that the node installed, or zeros."""
CHECKPOINT = b"\x00checkpoint"
# Keys of the replicated state, which is what a snapshot contains.
COVERED = b"\x01covered"
DATA = b"\x02"
DATA_END = b"\x03"
APPENDED, APPENDED_END = DATA + b"c", DATA + b"d"
"""The range of append-only keys.  Each new key in it sorts after all existing ones."""
SNAPSHOT_START = b"\x01"
SNAPSHOT_END = DATA_END
# Keys of the log entries that a flush has copied from the journal.
ENTRY = b"\x03"
ENTRY_END = b"\x04"

_CRC_BYTES = 4


class Covered(Struct, frozen=True):
    """The last log entry applied to the stored state, and the cluster's metadata at that entry."""

    index: int = 0
    term: int = 0
    conf_state: ConfState = msgspec.field(default_factory=ConfState)
    addresses: dict[int, str] = {}
    cluster_version: int = msgspec.field(default=1, name="level")


@frozen
class Checkpoint:
    """The state of the Raft log at the last database flush.  Later changes are in the journal."""

    position: Position = Factory(Position)
    """The first journal record that is not reflected in the database.  Recovery starts here."""
    hard_state: HardState = Factory(HardState)
    boundary: tuple[int, int] = (0, 0)
    """The index and the term of the last compacted entry."""
    last: int = 0
    """The index of the last log entry."""


def entry_key(index: int) -> bytes:
    """Return the key of the log entry at ``index``."""
    return ENTRY + index.to_bytes(8)


def encode(key: bytes, value: object) -> bytes:
    """Encode ``value`` as a metadata record, with a checksum that also covers ``key``."""
    content = msgspec.msgpack.encode(value)
    return zlib.crc32(key + content).to_bytes(_CRC_BYTES) + content


def decode[T](key: bytes, record: bytes, kind: type[T]) -> T:
    """Decode a metadata record.  Raises :exc:`StoreDamaged` if it is corrupt."""
    content = record[_CRC_BYTES:]
    if record[:_CRC_BYTES] != zlib.crc32(key + content).to_bytes(_CRC_BYTES):
        raise StoreDamaged(f"checksum mismatch in record {key!r}")
    try:
        return msgspec.msgpack.decode(content, type=kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise StoreDamaged(f"record {key!r} cannot be read: {error}") from error


def load[T](db: Readable, key: bytes, kind: type[T]) -> T | None:
    """Read and decode the metadata record at ``key``, or return None if there is none.

    Raises :exc:`StoreDamaged` if the record is corrupt.
    """
    record = read(db, key)
    return None if record is None else decode(key, record, kind)
