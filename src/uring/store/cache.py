"""A cache of the records of the state that were read or written recently."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from itertools import islice

from attrs import define, field

CACHE_BYTES = 128 << 20
RECORDS_MAX = 170_000
"""The limit for the number of records.  Rebuilding a larger dictionary would block the reactor."""
ABSENT_MAX = 2048
"""The limit for keys that do not exist.  Otherwise, the keys of old locks would fill the cache."""
RECORD_OVERHEAD = 128
"""The estimated memory of a record in addition to its key and value, in bytes."""


@define(eq=False)
class RecordCache:
    """A cache that evicts records in the order in which they were added.

    Each put needs the old record.  Reading it from LevelDB takes longer than the rest of the put,
    and frequent reads make LevelDB merge its tables more often.
    """

    limit: int = CACHE_BYTES
    records: dict[bytes, bytes | None] = field(factory=dict, init=False)
    """The present values; None for keys that do not exist."""
    _absent: list[bytes] = field(factory=list, init=False)
    _size: int = field(default=0, init=False)

    def update(self, writes: Mapping[bytes, bytes | None]) -> None:
        """Add records that were committed or read."""
        records, count = self.records, len(self.records)
        self._size -= sum(map(len, filter(None, map(records.get, writes))))
        records.update(writes)
        added = list(islice(reversed(records), len(records) - count))
        self._size += size_of(added, writes.values())
        if not all(writes.values()):
            self._absent += [key for key, value in writes.items() if value is None]
        if len(self._absent) > ABSENT_MAX:
            self._evict({key for key in self._absent if records.get(key, b"") is None})
            self._absent.clear()
        while self._size > self.limit or len(records) > RECORDS_MAX:
            # Evict in batches, because finding a dictionary's first key is slow after deletions.
            self._evict(list(islice(records, len(records) // 64 + 1)))

    def _evict(self, keys: Collection[bytes]) -> None:
        self._size -= size_of(keys, map(self.records.pop, keys))

    def clear(self) -> None:
        self.records, self._absent, self._size = {}, [], 0


def size_of(keys: Collection[bytes], values: Iterable[bytes | None]) -> int:
    """Return the estimated memory of records in bytes."""
    return sum(map(len, keys)) + sum(map(len, filter(None, values))) + len(keys) * RECORD_OVERHEAD
