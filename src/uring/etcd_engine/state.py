"""Keys that were read from etcd, as a state that the keyspace can read."""

from __future__ import annotations

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from attrs import define, field

from uring.keyspace.keys import AUTH, AUTH_REVISION
from uring.keyspace.records import KeyValue


@define
class State:
    """Implements :class:`uring.keyspace.state.Readable`."""

    _items: dict[bytes, bytes]
    _names: list[bytes] = field(init=False)
    """In ascending order."""

    def __attrs_post_init__(self) -> None:
        self._names = sorted(self._items)

    @classmethod
    def of(cls, items: Iterable[KeyValue]) -> State:
        found = {item.name: item.record for item in items}
        if AUTH in found:
            revision = KeyValue(AUTH, found[AUTH]).mod_revision
            found[AUTH_REVISION] = revision.to_bytes(8)
        return cls(found)

    def get(self, key: bytes) -> bytes | None:
        return self._items.get(key)

    def iterate(
        self, prefix: bytes, start: bytes = b"", stop: bytes = b""
    ) -> Iterator[tuple[bytes, bytes]]:
        for place in range(bisect_left(self._names, max(prefix, start)), len(self._names)):
            name = self._names[place]
            if not name.startswith(prefix) or (stop and name >= stop):
                return
            yield name, self._items[name]

    def iterate_keys(self, prefix: bytes, start: bytes = b"", stop: bytes = b"") -> Iterator[bytes]:
        return (name for name, _ in self.iterate(prefix, start, stop))

    def close(self) -> None:
        """Views of our own state are closed, too."""
