"""The record of one key, and its names.

The first byte of a key's name is its key space: ``k`` for the keys of clients, ``s`` for those of
uring itself (tokens and rings), which no client can address.  The state stores each record under
this name.  A record consists of the create revision (8 bytes), the mod revision (8), the version
(4), the ID of the lease (8, only if the highest bit of the first byte is set) and the value.
"""

from __future__ import annotations

import struct

from msgspec import Struct

CLIENT = b"k"
SYSTEM = b"s"
KEY_SPACES = CLIENT + SYSTEM

LEASED = 0x80
_HEAD = struct.Struct(">QQI")
_HEAD_BYTES = _HEAD.size
_LEASE = struct.Struct(">Q")
_REVISION_MAX = (LEASED << 56) - 1
_VERSION_MAX = (1 << 32) - 1


class KeyValue(Struct, frozen=True, array_like=True, gc=False):
    """A key and its record.  The fields of the record are decoded when they are read."""

    name: bytes
    record: bytes

    @property
    def key(self) -> bytes:
        return self.name[1:]

    @property
    def value(self) -> bytes:
        return self.record[value_start(self.record) :]

    @property
    def create_revision(self) -> int:
        return int.from_bytes(self.record[:8]) & _REVISION_MAX

    @property
    def mod_revision(self) -> int:
        return int.from_bytes(self.record[8:16])

    @property
    def version(self) -> int:
        """The number of changes since the key was created."""
        return int.from_bytes(self.record[16:20])

    @property
    def lease(self) -> int:
        """The ID of the lease, 0 without one."""
        return lease_of(self.record)


MISSING = KeyValue(b"", bytes(_HEAD_BYTES))
"""Comparisons of a missing key use these fields, which are all 0."""


def lease_of(record: bytes) -> int:
    """Return the ID of the lease that the key is attached to, 0 without one."""
    return int.from_bytes(record[20:28]) if record[0] & LEASED else 0


def unpack(record: bytes) -> tuple[int, int, int, bytes]:
    """Return the create revision, the mod revision, the version and the value, in one step."""
    created, revision, version = _HEAD.unpack_from(record)
    if created <= _REVISION_MAX:  # without a lease
        return created, revision, version, record[_HEAD_BYTES:]
    return created & _REVISION_MAX, revision, version, record[value_start(record) :]


def value_start(record: bytes) -> int:
    """Return where the value begins."""
    return _HEAD_BYTES + _LEASE.size if record[0] & LEASED else _HEAD_BYTES


def new_record(old: bytes | None, revision: int, value: bytes, lease: int = 0) -> bytes:
    """Return the record of a key that is stored at ``revision``; ``old`` is its present record."""
    if old is None:
        created = revision
        version = 1
    else:
        created, _, version = _HEAD.unpack_from(old)
        if created > _REVISION_MAX:
            created &= _REVISION_MAX
        if version < _VERSION_MAX:
            version += 1
    if lease:
        return make_record(created, revision, version, value, lease)
    return _HEAD.pack(created, revision, version) + value  # saves a call for most puts


def make_record(created: int, revision: int, version: int, value: bytes, lease: int = 0) -> bytes:
    """Return the record with these fields."""
    if lease:
        head = _HEAD.pack(created | LEASED << 56, revision, version)
        return head + _LEASE.pack(lease) + value
    return _HEAD.pack(created, revision, version) + value
