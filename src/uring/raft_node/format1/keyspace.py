"""Format 1's keys, leases and revision during a conversion.

Keys are written to the new database immediately, in the layout that :mod:`uring.core.keyspace`
describes.  Replayed commands then update the keys in that database.  Leases stay in memory until
:meth:`Keyspace.store` is called.
"""

import struct

from attrs import astuple, define, field, frozen

from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT, KeyValue, make_record, new_record
from uring.raft_node.store.leveldb import LevelDB, open_cursor, read, walk
from uring.raft_node.store.records import DATA

_LEASES_MAX = 100_000
_TTL_MS = range(1000, 30 * 24 * 3600 * 1000 + 1)
_LEASED = 1 << 63
_PAIR = struct.Struct(">QQ")
_TRIPLE = struct.Struct(">QQQ")


@frozen
class Records:
    """Direct access to the replicated records in the new database."""

    _db: LevelDB

    def get(self, key: bytes) -> bytes | None:
        return read(self._db, DATA + key)

    def put(self, key: bytes, value: bytes) -> None:
        self._db.put(DATA + key, value)

    def delete(self, key: bytes) -> None:
        with self._db.write_batch() as batch:
            batch.delete(DATA + key)

    def keys_with(self, prefix: bytes) -> list[bytes]:
        with open_cursor(self._db) as cursor:
            return [key[len(DATA) :] for key in walk(cursor, DATA + prefix, DATA + after(prefix))]


@define
class Lease:
    ttl_ms: int
    renewals: int = 0
    key_count: int = 0


@define
class Keyspace:
    records: Records
    revision: int = 0
    """The current revision.  Format 1 increments it for each change to a key or to the ring."""
    leases: dict[int, Lease] = field(factory=dict)
    last_lease: int = 0

    # -- records of format 1 -----------------------------------------------------------------------

    def load(self, kind: bytes, rest: bytes, value: bytes) -> None:
        """Convert one format 1 record.

        ``kind`` is the first letter of the record's key: ``k`` (a client's key), ``a`` (a key's
        attachment to a lease), ``l`` (a lease), ``n`` (the last lease ID) or ``r`` (the revision).
        """
        if kind == b"k":
            self.records.put(CLIENT + rest, _converted(value))
        elif kind == b"a":
            self.records.put(_attached(int.from_bytes(rest[:8]), CLIENT + rest[8:]), b"")
        elif kind == b"l":
            self.leases[int.from_bytes(rest)] = Lease(*_TRIPLE.unpack(value))
        elif kind == b"n":
            self.last_lease = _PAIR.unpack(value)[0]
        else:
            self.revision = int.from_bytes(value)

    def store(self) -> None:
        """Write the leases and the current revision, and start the change history there."""
        for lease_id, lease in self.leases.items():
            self.records.put(b"l" + lease_id.to_bytes(8), _TRIPLE.pack(*astuple(lease)))
        self.records.put(b"n", _PAIR.pack(self.last_lease, len(self.leases)))
        self.records.put(b"r", _PAIR.pack(self.revision, 0))
        self.records.put(b"f", self.revision.to_bytes(8))

    # -- keys --------------------------------------------------------------------------------------

    def get(self, name: bytes) -> KeyValue | None:
        record = self.records.get(name)
        return None if record is None else KeyValue(name, record)

    def put(self, name: bytes, value: bytes, lease: int = 0) -> None:
        """Store ``value`` under the key ``name``, at a new revision."""
        old = self.get(name)
        self._detach(old)
        self.revision += 1
        record = new_record(None if old is None else old.record, self.revision, value, lease)
        self._store(name, record, lease)

    def create(self, name: bytes, value: bytes, revision: int, lease: int = 0) -> None:
        """Create the key ``name`` at ``revision``, without incrementing the current revision.

        Use this for data that format 1 did not store as keys: the ring and the access tokens.
        """
        self._store(name, new_record(None, revision, value, lease), lease)

    def delete(self, name: bytes) -> None:
        """Delete the key ``name`` and increment the revision, if the key exists."""
        old = self.get(name)
        if old is not None:
            self._detach(old)
            self.records.delete(name)
            self.revision += 1

    def _store(self, name: bytes, record: bytes, lease: int) -> None:
        self.records.put(name, record)
        if lease:
            self.records.put(_attached(lease, name), b"")
            self.leases[lease].key_count += 1

    def _detach(self, item: KeyValue | None) -> None:
        if item is not None and item.lease:
            self.records.delete(_attached(item.lease, item.name))
            # The key's lease may no longer exist.  When the ring removes a worker, it drops the
            # worker's lease but keeps the keys attached to that lease.
            if item.lease in self.leases:
                self.leases[item.lease].key_count -= 1

    # -- leases ------------------------------------------------------------------------------------

    def grant(self, ttl_ms: int) -> int | None:
        """Create a lease and return its ID, or None if format 1 would refuse it."""
        if ttl_ms not in _TTL_MS or len(self.leases) >= _LEASES_MAX:
            return None
        self.last_lease += 1
        self.leases[self.last_lease] = Lease(ttl_ms)
        return self.last_lease

    def delete_keys_of(self, lease: int) -> None:
        prefix = _attached(lease, b"")
        for key in self.records.keys_with(prefix):
            self.delete(key[len(prefix) :])


def _attached(lease: int, name: bytes) -> bytes:
    return b"a" + lease.to_bytes(8) + name


def _converted(record: bytes) -> bytes:
    """Convert a key's record from format 1 to the current format.

    A format 1 record has the create revision, the mod revision, an optional lease ID, and the
    value.  The lease ID is present if the create revision's top bit is set.  Format 1 has no
    version counter, so the key gets version 1 if it was never modified, and otherwise version 2.
    """
    created, modified = _PAIR.unpack_from(record)
    start = _PAIR.size
    lease = 0
    if created & _LEASED:
        created -= _LEASED
        start = _TRIPLE.size
        lease = _TRIPLE.unpack_from(record)[2]
    return make_record(created, modified, 1 + (created != modified), record[start:], lease)
