"""Measures and limits the work that commands and queries do.

Work is measured in keys and bytes rather than time, because every replica must stop at exactly the
same point.
"""

from collections.abc import Callable, Iterator
from sys import maxsize

from attrs import define, field
from msgspec import Struct

from uring.core.keyspace.state import Readable

CHECKED_KEYS = 128
"""A scan calls :meth:`Work.check` each time that it has read this many keys."""
CHECKED_BYTES = 8 << 10
"""A scan also calls :meth:`Work.check` after any record of at least this size."""


class OverBudget(Exception):
    """A request exceeded its work budget."""


class Budget(Struct, frozen=True):
    """The maximum amount of work that a request may do."""

    keys: int
    """The maximum number of keys to visit in ranges.  Lookups of single keys do not count, because
    the request's size already limits their number."""
    size: int
    """The maximum total size, in bytes, of the key names and records to read."""


@define(eq=False)
class Work:
    """Running totals of the work done.  They never decrease."""

    parts: int = 0
    """The number of commands, plus the comparisons and operations in them."""
    alone: int = 0
    """The number of commands that were applied one by one.  They are counted separately because
    each costs much more than a put that is applied in bulk."""
    keys: int = 0
    """The number of keys visited in ranges, or deleted along with their leases."""
    size: int = 0
    """The total size in bytes of the names and records read, replaced or deleted."""
    check_from: int = maxsize
    """The threshold for heavy work: :meth:`check` calls ``on_heavy`` once ``steps`` reaches this
    value.  The threshold is then cleared, so the callback runs only once."""
    on_heavy: Callable[[], None] = lambda: None

    @property
    def steps(self) -> int:
        """A deterministic estimate of the time spent.  One step takes a few microseconds."""
        return self.parts + 8 * self.alone + self.keys + (self.size >> 10)

    def check(self, coming: int = 0) -> None:
        """Call ``on_heavy`` if the work, plus ``coming`` more steps, reaches ``check_from``.

        Pass ``coming`` before starting an expensive operation, so that the callback runs
        beforehand.
        """
        if self.steps + coming >= self.check_from:
            self.check_from = maxsize
            self.on_heavy()


@define(eq=False)
class Metered:
    """A view of the state that adds every read to the running totals in a :class:`Work`.

    A read raises OverBudget once the reads through this view exceed the budget.
    """

    _state: Readable
    _budget: Budget
    _work: Work = field(factory=Work)
    _charges_values: bool = False
    """If True, scans that return only keys count the size of the values too, because the disk has
    to read the values anyway."""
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
        """Raise the budget by ``size`` bytes, for reads that should not count against it."""
        self._size_max += size

    def _excess(self) -> OverBudget:
        if self._work.keys > self._keys_max:
            return OverBudget(f"this visits more than {self._budget.keys} keys; do it in parts")
        return OverBudget(f"this reads more than {self._budget.size >> 20} MiB; do it in parts")
