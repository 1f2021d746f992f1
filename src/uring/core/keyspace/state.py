"""The interface of the store to the state machine: ordered keys, and a transaction over them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol

from uring.core.keyspace.changes import LargeEncoding


class Readable(Protocol):
    """The state, or a transaction over it."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) of every key with ``prefix``, in ascending order.

        ``start`` is the first key, and ``stop`` the first one that is left out.  Both are whole
        keys, not what follows the prefix.
        """

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Yield the same keys as :meth:`iterate`, without reading their values."""


class Transaction(Readable, Protocol):
    """A transaction, whose reads see its own writes."""

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return a new dictionary of the values under ``keys``; faster than one by one.

        If the values are large, some keys may be left out, and must be read with :meth:`get`.
        """

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""

    def append(self, key: bytes, value: bytes | LargeEncoding) -> None:
        """Store ``value`` under a new key that no command will read."""

    def delete(self, key: bytes) -> None:
        """Remove ``key``, which may be missing."""


def read_all(
    transaction: Transaction, keys: Sequence[bytes]
) -> Iterator[tuple[bytes, bytes | None]]:
    """Yield ``keys`` with their values.  Large values are read only when their turn comes."""
    found = transaction.get_all(keys)
    for key in keys:
        yield key, found[key] if key in found else transaction.get(key)
