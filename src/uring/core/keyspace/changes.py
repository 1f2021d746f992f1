"""Changes of keys, as watches get them and the history stores them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import TypeAlias

import msgspec
from attrs import frozen
from msgspec import Struct

from uring.core.keyspace.commands import Txn, TxnResult
from uring.core.keyspace.records import KeyValue


class Change(Struct, frozen=True, array_like=True, gc=False):
    """A key was stored or deleted at ``revision``.

    All changes of a transaction have the same revision.
    """

    revision: int
    name: bytes
    new: bytes
    """The record; empty if the key was deleted."""
    old: bytes
    """The record before the change; empty if the key did not exist."""
    label: str = ""
    """The label of the transaction."""

    @property
    def kv(self) -> KeyValue | None:
        """The key after the change, None if it was deleted."""
        return KeyValue(self.name, self.new) if self.new else None

    @property
    def previous(self) -> KeyValue | None:
        """The key before the change, None if it did not exist."""
        return KeyValue(self.name, self.old) if self.old else None


class FailedTxn(Struct, frozen=True):
    """A compare-and-swap changed nothing.  This is reported, but not kept."""

    revision: int
    txn: Txn
    result: TxnResult

    @property
    def name(self) -> bytes:
        """The name of the first key that was compared."""
        return self.txn.compares[0].key


Event: TypeAlias = Change | FailedTxn

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(list[Change])
_NIL = _ENCODER.encode(None)


def encode(changes: Sequence[Change]) -> bytes:
    """Return ``changes`` as the history stores them."""
    return _ENCODER.encode(changes)


@frozen
class LargeEncoding:
    """Stands for ``head + encode(changes)``, without a second copy of the values in memory.

    For 32 MiB, the copy alone would keep the reactor for 0.1 s.
    """

    head: bytes
    changes: Sequence[Change]
    size: int

    @classmethod
    def of(cls, head: bytes, changes: Sequence[Change]) -> LargeEncoding:
        return cls(head, changes, sum(map(len, cls(head, changes, 0))))

    def without_head(self) -> LargeEncoding:
        return LargeEncoding(b"", self.changes, self.size - len(self.head))

    def __len__(self) -> int:
        return self.size

    def __iter__(self) -> Iterator[bytes]:
        """Yield the encoding in pieces."""
        count = len(self.changes)
        yield self.head + _ENCODER.encode([None] * count).removesuffix(_NIL * count)
        yield from map(_ENCODER.encode, self.changes)

    def __bytes__(self) -> bytes:
        return b"".join(self)


def decode(data: bytes | memoryview | LargeEncoding) -> list[Change]:
    """Return the changes that :func:`encode` was given.  Raises :exc:`ValueError`."""
    if isinstance(data, LargeEncoding):
        return list(data.changes)
    try:
        return _DECODER.decode(data)
    except (msgspec.MsgspecError, RecursionError) as problem:
        raise ValueError(f"undecodable changes: {problem}") from None
