"""Keys and values of the database.

Integers in keys are big-endian, so that keys sort by number.  Small records are MessagePack after a
CRC-32 of the key and the content.  Log entries have a checksum of their own (see
:mod:`uring.raft_node.raft.encoding`).  The replicated state relies on LevelDB's block checksums,
which are verified by every read.
"""

from __future__ import annotations

import zlib
from typing import TypeVar

import msgspec
from attrs import Factory, frozen
from msgspec import Struct

from uring.raft_node.raft.types import ConfState, HardState
from uring.raft_node.store.failures import StoreDamaged
from uring.raft_node.store.journal import Position
from uring.raft_node.store.leveldb import Readable, read

T = TypeVar("T")

FORMAT_VERSION = 2
"""The format of the data directory.  It increases when older programs would misread it."""

# The records of this node.
FORMAT = b"\x00format"
IDENTITY = b"\x00identity"
INSTALLED = b"\x00installed"
CHECKPOINT = b"\x00checkpoint"
# The replicated state, which snapshots contain.
COVERED = b"\x01covered"
DATA = b"\x02"
DATA_END = b"\x03"
APPENDED, APPENDED_END = DATA + b"c", DATA + b"d"
"""The range of the keys that are only appended.  Each new one is greater than all earlier ones."""
SNAPSHOT_START = b"\x01"
SNAPSHOT_END = DATA_END
# The log entries that a flush has stored.
ENTRY = b"\x03"
ENTRY_END = b"\x04"

_CRC_BYTES = 4


class Covered(Struct, frozen=True):
    """The last log entry that the state contains, and the members and the version at that entry."""

    index: int = 0
    term: int = 0
    conf_state: ConfState = msgspec.field(default_factory=ConfState)
    addresses: dict[int, str] = {}
    cluster_version: int = msgspec.field(default=1, name="level")


@frozen
class Checkpoint:
    """The log as it was when the database was flushed.  The journal has all later changes."""

    position: Position = Factory(Position)
    """The first record of the journal that the database lacks."""
    hard_state: HardState = Factory(HardState)
    boundary: tuple[int, int] = (0, 0)
    """The index and the term of the last compacted entry."""
    last: int = 0
    """The index of the last entry."""


def entry_key(index: int) -> bytes:
    """Return the key of the log entry at ``index``."""
    return ENTRY + index.to_bytes(8)


def encode(key: bytes, value: object) -> bytes:
    """Return the record of ``value`` under ``key``."""
    content = msgspec.msgpack.encode(value)
    return zlib.crc32(key + content).to_bytes(_CRC_BYTES) + content


def decode(key: bytes, record: bytes, kind: type[T]) -> T:
    """Return the value in a record.  Raises :exc:`StoreDamaged`."""
    content = record[_CRC_BYTES:]
    if record[:_CRC_BYTES] != zlib.crc32(key + content).to_bytes(_CRC_BYTES):
        raise StoreDamaged(f"checksum mismatch in record {key!r}")
    try:
        return msgspec.msgpack.decode(content, type=kind)
    except (msgspec.MsgspecError, RecursionError) as error:
        raise StoreDamaged(f"record {key!r} cannot be read: {error}") from error


def load(db: Readable, key: bytes, kind: type[T]) -> T | None:
    """Return the value under ``key``, or None.  Raises :exc:`StoreDamaged`."""
    record = read(db, key)
    return None if record is None else decode(key, record, kind)
