"""The binary encoding of log entries.

The leader encodes each entry once.  The resulting bytes, called the entry's *record*, are stored in
every node's log and sent in every Append unchanged.
"""

import struct

from zlib_ng.zlib_ng import crc32

from uring.raft_node.raft.types import Entry, EntryKind

_HEAD = struct.Struct(">QQBI")
"""A record's header: term, index, kind, and a CRC-32 of those three fields and the data."""
_CHECKED = struct.Struct(">QQB")
_KINDS = {kind.value: kind for kind in EntryKind}


class DecodeError(ValueError):
    """The bytes are not a valid encoding."""


def seal(term: int, index: int, kind: EntryKind, data: bytes) -> Entry:
    """Create an entry together with its encoded record: a 21-byte header, then ``data``."""
    crc = crc32(data, crc32(_CHECKED.pack(term, index, kind)))
    return Entry(term, index, kind, data, _HEAD.pack(term, index, kind, crc) + data)


def checksum_of(entry: Entry) -> int:
    """Return the CRC-32 stored in the entry's record, or 0 if the entry has no record."""
    return int.from_bytes(entry.record[_CHECKED.size : _HEAD.size])


def decode_entry(record: bytes) -> Entry:
    """Decode ``record`` into an entry.

    Raises :exc:`DecodeError` if the record is truncated, fails its checksum or has an unknown kind.
    """
    if len(record) < _HEAD.size:
        raise DecodeError(f"an entry of {len(record)} bytes is cut off")
    term, index, kind, crc = _HEAD.unpack_from(record)
    data = record[_HEAD.size :]
    if crc != crc32(data, crc32(record[: _CHECKED.size])):
        raise DecodeError(f"the entry at index {index} fails its checksum")
    if kind not in _KINDS:
        raise DecodeError(f"the entry at index {index} is of unknown kind {kind}")
    return Entry(term, index, _KINDS[kind], data, record)
