"""Encodes large responses incrementally, so that other clients are served in between.

The result is a list of byte strings (pieces).  The pieces are never joined, because copying 64 MiB
takes as long as serving a thousand small requests.
"""

from collections.abc import Generator, Iterable, Iterator
from typing import Any

from attrs import define, field, frozen
from google.protobuf.message import Message
from google.protobuf.message_factory import GetMessageClass
from twisted.internet.interfaces import IReactorTime
from twisted.internet.task import deferLater

from uring.core.etcd_protocol.encoding import Fields, to_json, to_json_items, varint
from uring.utils.batching import batched_by_size

PIECE_BYTES = 128 << 10
"""The approximate size of each piece of an encoded response.  It matches the amount that Twisted
sends in one reactor iteration."""
TURN_PARTS = 500
TURN_BYTES = 1 << 20
"""The encoder yields to the reactor after TURN_PARTS items or TURN_BYTES bytes, which take about 5
ms to encode.  That delays another client's write by about 15 ms, because a write needs three
reactor iterations."""

_WITH_LISTS = frozenset(("responses", "response_range", "response_delete_range", "response_txn"))
"""The fields whose messages can contain long lists themselves."""
_LENGTH_DELIMITED = 2
"""The wire type of a nested message."""
type _Steps = Generator[tuple[int, int]]
"""An encoder in the form of a generator, which yields how many items and bytes it has written."""


@frozen
class LargeResponse:
    """A response that is not yet a message.  Its lists are iterators, which are used up once."""

    shape: type[Message]
    fields: Fields


async def encode_in_pieces(large: LargeResponse, clock: IReactorTime, as_json: bool) -> list[bytes]:
    """Encode a response as protobuf or JSON, yielding to the reactor periodically."""
    output = _Output()
    parts = 0
    size = 0
    write = _write_json if as_json else _write_protobuf
    for items, added in write(large.shape, large.fields, output):
        parts += items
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


def _batches(items: Iterable[Fields]) -> Iterator[list[Fields]]:
    return batched_by_size(
        items, lambda it: len(it.get("key", "")) + len(it.get("value", "")), PIECE_BYTES, TURN_PARTS
    )


def _write_protobuf(shape: type[Message], fields: Fields, output: _Output) -> _Steps:
    """Write a series of partial messages.  A decoder merges them, and concatenates their lists."""
    for name, value in fields.items():
        about: Any = shape.DESCRIPTOR.fields_by_name[name]
        if name in _WITH_LISTS:
            for item in value if about.is_repeated else (value,):
                inner = _Output()
                yield from _write_protobuf(GetMessageClass(about.message_type), item, inner)
                output.write(varint(about.number << 3 | _LENGTH_DELIMITED) + varint(inner.size))
                output.extend(inner)
        else:
            for part in _batches(value) if about.is_repeated else (value,):
                output.write(data := shape(**{name: part}).SerializeToString())
                yield len(part) if about.is_repeated else 1, len(data)


def _write_json(shape: type[Message], fields: Fields, output: _Output) -> _Steps:
    output.write(b"{")
    comma = b""
    for name, value in fields.items():
        about: Any = shape.DESCRIPTOR.fields_by_name[name]
        if about.is_repeated or name in _WITH_LISTS:
            start = output.size
            yield from _write_json_field(shape, about, value, comma, output)
            comma = b"," if output.size > start else comma
        elif data := to_json(shape(**{name: value}))[1:-1]:
            output.write(comma + data)
            comma = b","
            yield 1, len(data)
    output.write(b"}")


def _write_json_field(
    shape: type[Message], about: Any, value: Any, comma: bytes, output: _Output
) -> _Steps:
    """Write a field that can be large, unless it is an empty list."""
    before = b'%b"%b":%b' % (comma, about.name.encode(), b"[" * about.is_repeated)
    is_nested = about.name in _WITH_LISTS
    items = value if about.is_repeated else (value,)
    parts: Iterable[Any] = items if is_nested else _batches(items)
    for part in parts:
        output.write(before)
        before = b","
        if is_nested:
            yield from _write_json(GetMessageClass(about.message_type), part, output)
        else:
            output.write(data := to_json_items(shape(**{about.name: part})))
            yield len(part), len(data)
    if about.is_repeated and before == b",":
        output.write(b"]")
