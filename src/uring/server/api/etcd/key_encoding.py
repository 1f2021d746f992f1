"""Encodes stored keys directly as protobuf, which is five times as fast as using messages."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from itertools import repeat

from uring.core.etcd_protocol.encoding import LongList, encode_number
from uring.core.keyspace.records import LEASED, KeyValue

_HEAD = struct.Struct(">QQI").unpack_from
_HEAD_BYTES = 20
_LEASED_HEAD_BYTES = 28
_REVISION_MASK = (LEASED << 56) - 1
_SMALL = [bytes((number,)) for number in range(128)]


def varint(number: int) -> bytes:
    """Encode a non-negative integer as a protobuf varint."""
    if number < 1 << 7:
        return _SMALL[number]
    if number < 1 << 14:
        return (number & 0x7F | number << 1 & 0x7F00 | 0x80).to_bytes(2, "little")
    low = (number & 0x7F | number << 1 & 0x7F00 | 0x8080).to_bytes(2, "little")
    return low + (_SMALL[number >> 14] if number < 1 << 21 else varint(number >> 14))


def encode_key(tag: bytes, item: KeyValue) -> bytes:
    """Encode a non-system key as a protobuf field of type KeyValue, with the given ``tag``."""
    record = item.record
    key = item.name[1:]
    created, changed, version = _HEAD(record)
    lease = b""
    start = _HEAD_BYTES
    if created > _REVISION_MASK:
        created = created & _REVISION_MASK
        start = _LEASED_HEAD_BYTES
        lease = encode_number(b"\x30", int.from_bytes(record[_HEAD_BYTES:start]))
    size = len(record) - start
    revision = varint(changed)
    head = b"\x0a%b%b\x10%b\x18%b\x20%b%b" % (
        varint(len(key)),
        key,
        revision if created == changed else varint(created),
        revision,
        varint(version),
        b"\x2a" + varint(size) if size else b"",
    )
    return b"".join((tag, varint(len(head) + size + len(lease)), head, record[start:], lease))


class ClientKeys(LongList):
    """A list of non-system keys for a repeated KeyValue field, encoded by :func:`encode_key`."""

    def encode(self, tag: bytes) -> Iterator[bytes]:
        return map(encode_key, repeat(tag), self._items)
