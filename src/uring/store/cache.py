"""A cache of the records of the state that were read or written recently."""

from __future__ import annotations

from collections.abc import Mapping

from attrs import define, field

RECENT_BYTES = 9 << 20
"""The size at which the cache is full.  The largest generation of pending changes fits into it."""
RECORD_OVERHEAD = 128
"""The estimated memory of a record in addition to its key and value, in bytes."""


@define(eq=False)
class RecordCache:
    """A cache of records, because LevelDB takes several microseconds for each read.

    It forgets everything when it is full.  The records that are in use are soon there again.
    """

    limit: int = RECENT_BYTES
    records: dict[bytes, bytes | None] = field(factory=dict, init=False)
    """The values; None for keys that do not exist."""
    _size: int = field(default=0, init=False)

    def update(self, writes: Mapping[bytes, bytes | None], size: int) -> None:
        """Add records that were written or read, with ``size`` bytes together."""
        if self._size + size > self.limit:
            self.clear()
        self._size += size
        self.records.update(writes)

    def clear(self) -> None:
        self.records, self._size = {}, 0
