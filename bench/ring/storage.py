"""Rows in memory, which are serialized for a move, as Redis serializes its keys."""

import os
from collections.abc import AsyncIterator, Iterator
from itertools import islice

from msgspec import msgpack

VALUE_BYTES = 1000
PIECE_ROWS = 256
"""With their keys, this many rows make a piece of about 256 KiB."""


def make_rows(shards: int, count: int) -> Iterator[tuple[int, str, bytes]]:
    """Yield the shard, the key and the value of ``count`` rows, which are spread evenly."""
    for number in range(count):
        yield number * shards // count, f"row-{number:012}", os.urandom(VALUE_BYTES)


class Rows:
    def __init__(self) -> None:
        self.vnodes: dict[int, dict[str, bytes]] = {}

    def fill(self, vnodes: int, count: int) -> None:
        for vnode, key, value in make_rows(vnodes, count):
            self.vnodes.setdefault(vnode, {})[key] = value

    def count(self) -> int:
        return sum(map(len, self.vnodes.values()))

    def dump(self, vnode: int) -> Iterator[bytes]:
        rows = iter(self.vnodes.get(vnode, {}).items())
        while piece := list(islice(rows, PIECE_ROWS)):
            yield msgpack.encode(piece)

    def load(self, vnode: int, piece: bytes) -> None:
        self.vnodes.setdefault(vnode, {}).update(msgpack.decode(piece))

    def drop(self, vnode: int) -> None:
        self.vnodes.pop(vnode, None)

    def has_data(self, vnode: int) -> bool:
        return bool(self.vnodes.get(vnode))


class AsyncRows:
    def __init__(self, rows: Rows) -> None:
        self._rows = rows

    async def dump(self, vnode: int) -> AsyncIterator[bytes]:
        for piece in self._rows.dump(vnode):
            yield piece

    async def load(self, vnode: int, piece: bytes) -> None:
        self._rows.load(vnode, piece)

    async def drop(self, vnode: int) -> None:
        self._rows.drop(vnode)

    async def has_data(self, vnode: int) -> bool:
        return self._rows.has_data(vnode)
