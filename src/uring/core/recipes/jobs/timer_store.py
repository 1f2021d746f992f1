"""The access to keys that selecting, cancelling and other actions on jobs need.

The client implements it with requests, and the node with its engine.
"""

from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple, Protocol

from uring.utils.batching import slices

OPERATIONS_MAX = 124
"""The maximum number of operations per transaction.  It leaves room for the operation that detects
duplicate requests on etcd.
"""
CHARACTERS_MAX = 1 << 18
"""The maximum length of a transaction's keys and values, which keeps it within etcd's limit."""
SCANNED_MAX = 1000
"""The maximum number of keys that one scan returns."""
NAMES_PER_READ = 40
"""The number of records or histories per read, which bounds the size of the reply."""


class Versioned(NamedTuple):
    value: str | bytes
    revision: int
    lease: int = 0


class Scan(NamedTuple):
    """A request for the first keys that start with ``prefix`` and sort after the key ``after``."""

    prefix: str
    after: str = ""
    needs_values: bool = False
    limit: int | None = None
    """The maximum number of keys, if it is not ``SCANNED_MAX``."""


class Scanned(NamedTuple):
    items: Mapping[str, Versioned]
    end: str | None
    """The last key that was read if more keys follow, otherwise None."""


class TimerStore(Protocol):
    async def scan(self, scans: Sequence[Scan]) -> Sequence[Scanned]:
        """Run all scans at the same revision."""

    async def get(self, keys: Sequence[str]) -> Mapping[str, Versioned]:
        """Return those of the keys that exist."""

    async def commit(self, expected: Mapping[str, int], changes: Mapping[str, str | None]) -> bool:
        """Apply the changes if each key has its expected revision, and return whether it had.

        A revision of 0 stands for a missing key, and a value of None deletes the key.
        """

    def tries(self, subject: str) -> Iterator[TimerStore]:
        """Yield a store for each attempt of a compare-and-swap loop, and finally raise an error."""

    async def map[T](self, work: Callable[[Any], Awaitable[T]], parts: Sequence[Any]) -> list[T]:
        """Return the result of ``work`` for each part.  The calls may run concurrently."""


async def get_many(store: TimerStore, prefix: str, names: Sequence[str]) -> dict[str, Versioned]:
    """Read the key ``prefix + name`` for each name, and return the existing ones by name."""
    keys = [prefix + name for name in names]
    found = await store.map(store.get, list(slices(keys, NAMES_PER_READ)))
    return {key.removeprefix(prefix): item for each in found for key, item in each.items()}
