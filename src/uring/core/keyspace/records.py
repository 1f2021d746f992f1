"""The storage format of a key: its name and its record.

A key's *name* is the key prefixed with one byte for its *key space*: ``k`` for clients' keys, or
``s`` for uring's system keys (tokens and rings), which clients cannot access.

The state maps each name to a *record*, which consists of the create revision (8 bytes), the mod
revision (8 bytes), the version (4 bytes), an optional lease ID (8 bytes) and the value.  The lease
ID is present only if the highest bit of the first byte is set.
"""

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
    """A key as it is stored: its prefixed name and its encoded record.

    The properties decode the record's fields on access.
    """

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
        """The number of times that the key has been stored since it was created, starting at 1."""
        return int.from_bytes(self.record[16:20])

    @property
    def lease(self) -> int:
        """The ID of the key's lease, or 0 if it has none."""
        return lease_of(self.record)


MISSING = KeyValue(b"", bytes(_HEAD_BYTES))
"""Stands in for a missing key in a transaction's comparisons.  All its numeric fields are 0."""


def lease_of(record: bytes) -> int:
    """Return the ID of the key's lease, or 0 if it has none."""
    return int.from_bytes(record[20:28]) if record[0] & LEASED else 0


def unpack(record: bytes) -> tuple[int, int, int, bytes]:
    """Return the create revision, the mod revision, the version and the value, in one step."""
    created, revision, version = _HEAD.unpack_from(record)
    if created <= _REVISION_MAX:  # The key has no lease.
        return created, revision, version, record[_HEAD_BYTES:]
    return created & _REVISION_MAX, revision, version, record[value_start(record) :]


def value_start(record: bytes) -> int:
    """Return the offset of the value within ``record``."""
    return _HEAD_BYTES + _LEASE.size if record[0] & LEASED else _HEAD_BYTES


def new_record(old: bytes | None, revision: int, value: bytes, lease: int = 0) -> bytes:
    """Return the new record for a key that is stored at ``revision``.

    ``old`` is the key's current record, or None if the key does not exist.
    """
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
    # Inlined from make_record(), to save a function call for most puts.
    return _HEAD.pack(created, revision, version) + value


def make_record(created: int, revision: int, version: int, value: bytes, lease: int = 0) -> bytes:
    """Encode the given fields as a record."""
    if lease:
        head = _HEAD.pack(created | LEASED << 56, revision, version)
        return head + _LEASE.pack(lease) + value
    return _HEAD.pack(created, revision, version) + value
