"""The interface of the store to the state machine: ordered keys, and a transaction over them."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Protocol


class Readable(Protocol):
    """The state, or a transaction over it."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) of every key with ``prefix``, from ``start`` on, in ascending order.

        ``start`` is a whole key, not what follows the prefix.
        """


class Transaction(Readable, Protocol):
    """A transaction, whose reads see its own writes."""

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return a new dictionary of the values under ``keys``; faster than one by one."""

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""

    def append(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under a new key that no command will read."""

    def delete(self, key: bytes) -> None:
        """Remove ``key``, which may be missing."""
