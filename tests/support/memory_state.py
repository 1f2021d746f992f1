"""The state in memory, for tests of what is built on it."""

from bisect import bisect_left, insort
from collections.abc import Iterator, Mapping, Sequence

from attrs import define, field

from uring.raft_node.store.database import range_of
from uring.raft_node.store.value_log import Value


class _Keys:
    """What a state and a transaction derive from ``get``, ``put`` and ``delete``."""

    def get_all(self, keys: Sequence[bytes]) -> dict[bytes, bytes | None]:
        """Return the values under ``keys``."""
        return {key: self.get(key) for key in keys}

    def put_all(self, values: Mapping[bytes, bytes | None]) -> None:
        """Store several values; None deletes a key."""
        for key, value in values.items():
            if value is None:
                self.delete(key)
            else:
                self.put(key, value)

    def append(self, key: bytes, value: Value) -> None:
        self.put(key, bytes(value))


@define
class MemoryState(_Keys):
    """A state in memory, for tests and simulations; a transaction over itself."""

    _values: dict[bytes, bytes] = field(factory=dict)
    _keys: list[bytes] = field(factory=list)

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""
        return self._values.get(key)

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""
        if key not in self._values:
            insort(self._keys, key)
        self._values[key] = value

    def delete(self, key: bytes) -> None:
        """Remove ``key``; that it does not exist is no error."""
        if self._values.pop(key, None) is not None:
            del self._keys[bisect_left(self._keys, key)]

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """Yield the keys of :meth:`iterate_keys` with their values."""
        return ((key, self._values[key]) for key in self.iterate_keys(prefix, start, stop))

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """Yield the keys with ``prefix``, from ``start`` up to ``stop`` if given, ascending.

        ``start`` and ``stop`` are whole keys, not what follows the prefix.
        """
        start, stop = range_of(prefix, start, stop)
        return iter(self._keys[bisect_left(self._keys, start) : bisect_left(self._keys, stop)])

    def begin(self) -> MemoryTransaction:
        """Return a transaction that changes nothing here before its commit."""
        return MemoryTransaction(self)


@define
class MemoryTransaction(_Keys):
    """The writes since :meth:`MemoryState.begin`, over the present state."""

    _state: MemoryState
    _written: dict[bytes, bytes | None] = field(factory=dict, init=False)
    """None where a key was deleted."""

    def get(self, key: bytes) -> bytes | None:
        """Return the value under ``key``, or None."""
        return self._written[key] if key in self._written else self._state.get(key)

    def put(self, key: bytes, value: bytes) -> None:
        """Store ``value`` under ``key``."""
        self._written[key] = value

    def delete(self, key: bytes) -> None:
        """Remove ``key``; that it does not exist is no error."""
        self._written[key] = None

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        """See :meth:`MemoryState.iterate`."""
        merged: dict[bytes, bytes | None] = dict(self._state.iterate(prefix, start, stop))
        start, stop = range_of(prefix, start, stop)
        merged.update((key, value) for key, value in self._written.items() if start <= key < stop)
        return ((key, value) for key, value in sorted(merged.items()) if value is not None)

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        """See :meth:`MemoryState.iterate_keys`."""
        return (key for key, _ in self.iterate(prefix, start, stop))

    def commit(self) -> None:
        """Make everything that was written part of the state."""
        self._state.put_all(self._written)
