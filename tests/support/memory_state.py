"""The state in memory, for tests of what is built on it."""

from __future__ import annotations

from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping, Sequence

from attrs import define, field


@define
class MemoryState:
    """A state in memory, for tests and simulations; a transaction over itself."""

    _values: dict[bytes, bytes] = field(factory=dict)
    _keys: list[bytes] = field(factory=list)

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""
        return self._values.get(key)

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return the values under ``keys``."""
        return {key: self.get(key) for key in keys}

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""
        if key not in self._values:
            insort(self._keys, key)
        self._values[key] = value

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""
        for key, value in values.items():
            if value is None:
                self.delete(key)
            else:
                self.put(key, value)

    append = put

    def delete(self, key: bytes) -> None:
        """Remove ``key``; that it does not exist is no error."""
        if self._values.pop(key, None) is not None:
            del self._keys[bisect_left(self._keys, key)]

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) of every key with that prefix, from ``start`` on, ascending.

        ``start`` is a whole key, not what follows the prefix.
        """
        for key in self._keys[bisect_left(self._keys, max(prefix, start)) :]:
            if not key.startswith(prefix):
                return
            yield key, self._values[key]

    def begin(self) -> MemoryTransaction:
        """Return a transaction that changes nothing here before its commit."""
        return MemoryTransaction(self)


@define
class MemoryTransaction:
    """What was written since :meth:`MemoryState.begin`, over the state as it is."""

    _state: MemoryState
    _written: dict[bytes, bytes | None] = field(factory=dict, init=False)
    """None where a key was deleted."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""
        return self._written[key] if key in self._written else self._state.get(key)

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return the values under ``keys``."""
        return {key: self.get(key) for key in keys}

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""
        self._written[key] = value

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""
        self._written.update(values)

    append = put

    def delete(self, key: bytes) -> None:
        """Remove ``key``; that it does not exist is no error."""
        self._written[key] = None

    def iterate(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) of every key with that prefix, from ``start`` on, ascending.

        ``start`` is a whole key, not what follows the prefix.
        """
        merged: dict[bytes, bytes | None] = dict(self._state.iterate(prefix, start))
        merged.update(
            (key, value)
            for key, value in self._written.items()
            if key.startswith(prefix) and key >= start
        )
        for key in sorted(merged):
            value = merged[key]
            if value is not None:
                yield key, value

    def commit(self) -> None:
        """Make everything that was written part of the state."""
        self._state.put_all(self._written)
