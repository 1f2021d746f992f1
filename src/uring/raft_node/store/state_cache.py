"""A cache of the state's recently read or written records."""

from collections.abc import Collection, Iterable, Mapping, Sized
from itertools import islice

from attrs import define, field

CACHE_BYTES = 128 << 20
RECORDS_MAX = 170_000
"""The maximum number of cached records.  It is limited because Python resizes a dict in one step,
which for a larger dict would block the reactor for too long."""
ABSENT_MAX = 2048
"""The maximum number of keys cached as nonexistent.  Without this limit, the deleted keys of
released locks would fill the cache."""
RECORD_OVERHEAD = 128
"""The estimated memory overhead per record in bytes, on top of its key and value."""


@define(eq=False)
class RecordCache:
    """A record cache with first-in, first-out eviction.

    The cache matters because every put has to read the key's old record.  Reading that record from
    LevelDB takes longer than the rest of the put, and frequent reads also make LevelDB compact its
    tables more often.
    """

    limit: int = CACHE_BYTES
    records: dict[bytes, bytes | None] = field(factory=dict, init=False)
    """The current value of each cached key, or None if the key is known not to exist."""
    _absent: list[bytes] = field(factory=list, init=False)
    """The keys that were cached as nonexistent.  Some may have been given a value since."""
    _size: int = field(default=0, init=False)

    def update(self, writes: Mapping[bytes, bytes | None]) -> None:
        """Cache records that were just committed or read.  None marks a nonexistent key.

        This runs for every put, so it uses built-in functions instead of Python loops where it can.
        """
        if not all(writes.values()):  # a quick test for None (or empty) values
            absent = [key for key, value in writes.items() if value is None]
            if len(absent) <= ABSENT_MAX:
                self._absent += absent
            # There are too many nonexistent keys to cache, so only evict their old values.
            else:
                self._evict([key for key in absent if key in self.records])
                writes = {key: value for key, value in writes.items() if value is not None}
        self._store(writes)
        self._keep_limits()

    def add(self, key: bytes, value: bytes | None) -> None:
        """Cache one record, faster than :meth:`update`.  ``key`` must not be cached already."""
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
        # Subtract the size of the values that are about to be replaced.
        self._size -= size_of((), map(self.records.get, writes))
        count_before = len(self.records)
        self.records.update(writes)
        # Add the size of every new value.  Add a key's size only if the key is new to the cache.  A
        # dict keeps insertion order, so the new keys are at the end.
        new_keys = list(islice(reversed(self.records), len(self.records) - count_before))
        self._size += size_of(new_keys, writes.values())

    def _evict_absent(self) -> None:
        """Evict the keys cached as nonexistent, except those that have a value by now."""
        self._evict({key for key in self._absent if self.records.get(key, b"") is None})
        self._absent.clear()

    def _evict_oldest(self) -> None:
        """Evict the oldest 1/64 of the records.

        Evicting one record at a time would be slow, because finding a dict's first key has to skip
        the slots of all keys deleted before it.
        """
        count = len(self.records) // 64 + 1
        self._evict(list(islice(self.records, count)))

    def _evict(self, keys: Collection[bytes]) -> None:
        self._size -= size_of(keys, map(self.records.pop, keys))

    def clear(self) -> None:
        self.records = {}
        self._absent = []
        self._size = 0


def size_of(keys: Collection[bytes], values: Iterable[Sized | None]) -> int:
    """Return the estimated memory usage in bytes of records with these keys and values."""
    lengths = sum(map(len, keys)) + sum(map(len, filter(None, values)))
    return lengths + len(keys) * RECORD_OVERHEAD
