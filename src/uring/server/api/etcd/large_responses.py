"""Encoding a large response in pieces, between which other clients are served.

The pieces are never joined, because copying 64 MiB once takes as long as a thousand small requests.
"""

from __future__ import annotations

from collections.abc import Generator, Iterator
from typing import Any, TypeAlias

import msgspec
from attrs import define, field
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import (
    Field,
    LongList,
    Message,
    encode_number,
    fields_of,
)
from uring.server.api.etcd.key_encoding import ClientKeys

PIECE_BYTES = 128 << 10
"""Smaller parts are joined up to this size, which Twisted sends in one iteration of the reactor."""
TURN_PARTS = 500
TURN_BYTES = 1 << 20
"""Encoding this much takes some 5 ms.  Another client's write waits for three such turns."""

_WITH_LISTS = (m.RangeResponse, m.DeleteRangeResponse, m.TxnResponse, m.ResponseOp)
_Steps: TypeAlias = Generator[int, None, None]
"""Work that yields the size of each part that it has encoded."""


def is_large(message: object) -> bool:
    """Tell whether a response has a list that may be long."""
    if isinstance(message, m.TxnResponse):
        return isinstance(message.responses, LongList) or any(map(is_large, message.responses))
    if isinstance(message, m.ResponseOp):
        return is_large(
            message.response_range or message.response_delete_range or message.response_txn
        )
    if isinstance(message, m.DeleteRangeResponse):
        return isinstance(message.prev_kvs, LongList)
    if isinstance(message, m.LeaseLeasesResponse):
        return isinstance(message.leases, LongList)
    return isinstance(message, m.RangeResponse) and isinstance(message.kvs, LongList)


async def encode_in_pieces(message: Message, clock: IReactorTime, as_json: bool) -> list[bytes]:
    """Return ``message`` as Protocol Buffers or as JSON."""
    output = _Output()
    parts = 0
    size = 0
    for added in (_write_json if as_json else _write_protobuf)(message, output):
        parts += 1
        size += added
        if parts >= TURN_PARTS or size >= TURN_BYTES:
            parts = size = 0
            await deferLater(clock, 0)
    return output.pieces()


@define
class _Output:
    size: int = 0
    _pieces: list[bytes] = field(factory=list)
    _parts: list[bytes] = field(factory=list)
    _joined: int = 0
    """The size of the pieces."""

    def write(self, data: bytes) -> None:
        self._parts.append(data)
        self.size += len(data)
        if self.size - self._joined >= PIECE_BYTES:
            self.pieces()

    def extend(self, other: _Output) -> None:
        if other._pieces:
            self._pieces = self.pieces() + other.pieces()
            self._joined = self.size = self.size + other.size
        else:
            self.write(b"".join(other._parts))

    def pieces(self) -> list[bytes]:
        if self._parts:
            self._pieces.append(b"".join(self._parts))
            self._parts = []
            self._joined = self.size
        return self._pieces


def _values(message: Message) -> Iterator[tuple[int, Field, Any]]:
    """Yield the tags, fields and values that are sent."""
    for tag, each in fields_of(type(message)).items():
        value = getattr(message, each.name)
        if value != each.default:
            yield tag, each, value


def _write_protobuf(message: Message, output: _Output) -> _Steps:
    for tag, each, value in _values(message):
        if isinstance(value, ClientKeys):
            for data in value.encode(encode_number(b"", tag)):
                output.write(data)
                yield len(data)
            continue
        for item in value if each.is_repeated else (value,):
            if isinstance(item, _WITH_LISTS) and is_large(item):
                inner = _Output()
                yield from _write_protobuf(item, inner)
                output.write(encode_number(encode_number(b"", tag), inner.size))
                output.extend(inner)
            else:
                output.write(data := each.encode(item))
                yield len(data)


def _write_json(message: Message, output: _Output) -> _Steps:
    output.write(b"{")
    for place, (_, each, value) in enumerate(_values(message)):
        output.write(
            b'%b"%b":%b' % (b"," * bool(place), each.name.encode(), b"[" * each.is_repeated)
        )
        for number, item in enumerate(value if each.is_repeated else (value,)):
            if number:
                output.write(b",")
            if isinstance(item, _WITH_LISTS) and is_large(item):
                yield from _write_json(item, output)
            else:
                output.write(data := msgspec.json.encode(each.kind.to_json(item)))
                yield len(data)
        output.write(b"]" * each.is_repeated)
    output.write(b"}")
