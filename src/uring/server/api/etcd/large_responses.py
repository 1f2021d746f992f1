"""Encodes large responses incrementally, so that other clients are served in between.

The result is a list of byte strings (pieces).  The pieces are never joined, because copying 64 MiB
takes as long as serving a thousand small requests.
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
"""The approximate size of each piece of an encoded response.  It matches the amount that Twisted
sends in one reactor iteration."""
TURN_PARTS = 500
TURN_BYTES = 1 << 20
"""The encoder yields to the reactor after TURN_PARTS items or TURN_BYTES bytes, which take about 5
ms to encode.  That delays another client's write by about 15 ms, because a write needs three
reactor iterations."""

_WITH_LISTS = (m.RangeResponse, m.DeleteRangeResponse, m.TxnResponse, m.ResponseOp)
_Steps: TypeAlias = Generator[int]
"""An encoder in the form of a generator, which yields the size of each part that it writes."""


def is_large(message: object) -> bool:
    """Return whether a response contains a potentially long list."""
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
    """Encode ``message`` as protobuf or JSON, yielding to the reactor periodically."""
    output = _Output()
    parts = 0
    size = 0
    for added in (_write_json if as_json else _write_protobuf)(message, output):
        parts += 1
        size += added
        if parts >= TURN_PARTS or size >= TURN_BYTES:
            parts = 0
            size = 0
            await deferLater(clock, 0)
    return output.pieces()


@define
class _Output:
    size: int = 0
    _pieces: list[bytes] = field(factory=list)
    _parts: list[bytes] = field(factory=list)
    _joined: int = 0
    """The total size of ``_pieces`` in bytes."""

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
    """Yield (tag, field, value) for each field whose value isn't the default."""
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
