"""Counting the work of commands and queries, so that it can be limited.

Work is counted in keys and bytes, never in time: every replica must stop at the same place.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from sys import maxsize

from attrs import define, field
from msgspec import Struct

from uring.core.keyspace.state import Readable

CHECKED_KEYS, CHECKED_BYTES = 128, 8 << 10
"""Long work calls :meth:`Work.check` after so many keys, and after each record of this size."""


class OverBudget(Exception):
    """A request needs more work than it is allowed."""


class Budget(Struct, frozen=True):
    """The work that a request is allowed."""

    keys: int
    """Keys that are visited in ranges.  Those that the request names are limited by its size."""
    size: int
    """Bytes of the names and records that are read."""


@define(eq=False)
class Work:
    """Counters of work that was done.  They never decrease."""

    parts: int = 0
    """Commands, and the comparisons and operations in them."""
    alone: int = 0
    """Commands that were applied on their own, which takes far longer than a plain put."""
    keys: int = 0
    """Keys that were visited in ranges, or deleted with their leases."""
    size: int = 0
    """Bytes of the names and records that were read, replaced or deleted."""
    check_from: int = maxsize
    """The steps from which :meth:`check` calls ``on_heavy``, once."""
    on_heavy: Callable[[], None] = lambda: None

    @property
    def steps(self) -> int:
        """A measure of the time that the work has taken; a step takes some microseconds."""
        return self.parts + 8 * self.alone + self.keys + (self.size >> 10)

    def check(self, coming: int = 0) -> None:
        """Report work that proves heavy while it is done; ``coming`` steps are about to follow."""
        if self.steps + coming >= self.check_from:
            self.check_from = maxsize
            self.on_heavy()


@define(eq=False)
class Metered:
    """A state that adds what is read to ``work``, and raises OverBudget if that is too much."""

    _state: Readable
    _budget: Budget
    _work: Work = field(factory=Work)
    _charges_values: bool = False
    """Whether the values of keys that are only counted are charged: the disk still reads them."""
    _keys_max: int = field(init=False)
    _size_max: int = field(init=False)

    def __attrs_post_init__(self) -> None:
        self._keys_max = self._work.keys + self._budget.keys
        self._size_max = self._work.size + self._budget.size

    def get(self, key: bytes) -> bytes | None:
        record = self._state.get(key)
        if record is not None:
            self._work.size += len(key) + len(record)
            if self._work.size > self._size_max:
                raise self._excess()
            if len(record) >= CHECKED_BYTES:
                self._work.check()
        return record

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        work = self._work
        for key, record in self._state.iterate(prefix, start, stop):
            work.keys += 1
            work.size += len(key) + len(record)
            if work.keys > self._keys_max or work.size > self._size_max:
                raise self._excess()
            if not work.keys % CHECKED_KEYS or len(record) >= CHECKED_BYTES:
                work.check()
            yield key, record

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        if self._charges_values:
            yield from (key for key, _ in self.iterate(prefix, start, stop))
            return
        for key in self._state.iterate_keys(prefix, start, stop):
            self._work.keys += 1
            if self._work.keys > self._keys_max:
                raise self._excess()
            yield key

    def exempt(self, size: int) -> None:
        """Do not count ``size`` bytes that were read against the budget, but only as work."""
        self._size_max += size

    def _excess(self) -> OverBudget:
        if self._work.keys > self._keys_max:
            return OverBudget(f"this visits more than {self._budget.keys} keys; do it in parts")
        return OverBudget(f"this reads more than {self._budget.size >> 20} MiB; do it in parts")
