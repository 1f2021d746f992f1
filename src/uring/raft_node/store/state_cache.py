"""A cache of the records of the state that were read or written recently."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sized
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
    """The keys that were added with None."""
    _size: int = field(default=0, init=False)

    def update(self, writes: Mapping[bytes, bytes | None]) -> None:
        """Add records that were committed or read.

        This runs for every put, so the loops over the records are left to built-in functions.
        """
        if not all(writes.values()):  # faster than a search for None
            absent = [key for key, value in writes.items() if value is None]
            if len(absent) <= ABSENT_MAX:
                self._absent += absent
            else:  # they would be evicted at once
                self._evict([key for key in absent if key in self.records])
                writes = {key: value for key, value in writes.items() if value is not None}
        self._store(writes)
        self._keep_limits()

    def add(self, key: bytes, value: bytes | None) -> None:
        """Add one record that was read, and that the cache lacks; faster than :meth:`update`."""
        self.records[key] = value
        self._size += len(key) + len(value or b"") + RECORD_OVERHEAD
        if value is None:
            self._absent.append(key)
        self._keep_limits()

    def _keep_limits(self) -> None:
        if len(self._absent) > ABSENT_MAX:
            self._evict_absent()
        while self._size > self.limit or len(self.records) > RECORDS_MAX:
            self._evict_oldest()

    def _store(self, writes: Mapping[bytes, bytes | None]) -> None:
        """Store records, and keep ``_size`` equal to the size of all records."""
        self._size -= size_of((), map(self.records.get, writes))  # the replaced values
        count_before = len(self.records)
        self.records.update(writes)
        # A dictionary has its new keys at the end.  The other keys are in the size already.
        new_keys = list(islice(reversed(self.records), len(self.records) - count_before))
        self._size += size_of(new_keys, writes.values())

    def _evict_absent(self) -> None:
        """Evict the keys that did not exist, unless they have got a value since."""
        self._evict({key for key in self._absent if self.records.get(key, b"") is None})
        self._absent.clear()

    def _evict_oldest(self) -> None:
        """Evict many records at once: finding a dictionary's first key is slow after deletions."""
        count = len(self.records) // 64 + 1
        self._evict(list(islice(self.records, count)))

    def _evict(self, keys: Collection[bytes]) -> None:
        self._size -= size_of(keys, map(self.records.pop, keys))

    def clear(self) -> None:
        self.records = {}
        self._absent = []
        self._size = 0


def size_of(keys: Collection[bytes], values: Iterable[Sized | None]) -> int:
    """Return the estimated memory of records in bytes."""
    lengths = sum(map(len, keys)) + sum(map(len, filter(None, values)))
    return lengths + len(keys) * RECORD_OVERHEAD
