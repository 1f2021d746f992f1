"""The storage interface that the state machine needs: ordered keys, and transactions on them."""

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol

from uring.core.keyspace.changes import LargeEncoding


class Readable(Protocol):
    """Read access to the state, either directly or within a transaction."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) for every key that starts with ``prefix``, in ascending order.

        ``start`` (inclusive) and ``stop`` (exclusive) narrow the range.  Both are full keys,
        including the prefix.
        """

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Yield the same keys as :meth:`iterate`, without reading their values."""


class Transaction(Readable, Protocol):
    """A transaction, whose reads see its own writes."""

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Read several keys in bulk, and return a new dictionary of their values.

        If the values are large, some keys may be missing from the result.  Read those with
        :meth:`get`.
        """

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""

    def append(self, key: bytes, value: bytes | LargeEncoding) -> None:
        """Like :meth:`put`, but for a new key that is never read with ``get``: a history record."""

    def delete(self, key: bytes) -> None:
        """Remove ``key`` if it exists."""


def read_all(
    transaction: Transaction, keys: Sequence[bytes]
) -> Iterator[tuple[bytes, bytes | None]]:
    """Yield (key, value) for each key.  Read small values in bulk, and large ones lazily."""
    found = transaction.get_all(keys)
    for key in keys:
        yield key, found[key] if key in found else transaction.get(key)
