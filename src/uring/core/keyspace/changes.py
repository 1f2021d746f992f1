"""Key change events, which are delivered to watches and stored in the history."""

from collections.abc import Iterator, Sequence

import msgspec
from attrs import frozen
from msgspec import Struct

from uring.core.keyspace.commands import Txn, TxnResult
from uring.core.keyspace.records import KeyValue


class Change(Struct, frozen=True, array_like=True, gc=False):
    """An event that records that a key was stored or deleted at ``revision``.

    All changes made by one transaction have the same revision.
    """

    revision: int
    name: bytes
    new: bytes
    """The key's record after the change, or empty if the key was deleted."""
    old: bytes
    """The key's record before the change, or empty if the key did not exist."""
    label: str = ""
    """The label of the transaction that made the change."""

    @property
    def kv(self) -> KeyValue | None:
        """The key after the change, or None if it was deleted."""
        return KeyValue(self.name, self.new) if self.new else None

    @property
    def previous(self) -> KeyValue | None:
        """The key before the change, or None if it did not exist."""
        return KeyValue(self.name, self.old) if self.old else None


class FailedTxn(Struct, frozen=True):
    """An event for a compare-and-swap that changed nothing.

    It is delivered to watches, but not stored in the history.
    """

    revision: int
    txn: Txn
    result: TxnResult

    @property
    def name(self) -> bytes:
        """The name of the first key that was compared."""
        return self.txn.compares[0].key


type Event = Change | FailedTxn

_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(list[Change])
_NIL = _ENCODER.encode(None)


def encode(changes: Sequence[Change]) -> bytes:
    """Encode ``changes`` for storage in the history."""
    return _ENCODER.encode(changes)


@frozen
class LargeEncoding:
    """A lazy equivalent of ``head + encode(changes)``, which is encoded one change at a time.

    Building the whole byte string would copy all the values at once, and copying 32 MiB blocks the
    reactor for 0.1 s.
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
        """Yield the encoded bytes in chunks: the header, then one chunk for each change."""
        count = len(self.changes)
        yield self.head + _ENCODER.encode([None] * count).removesuffix(_NIL * count)
        yield from map(_ENCODER.encode, self.changes)

    def __bytes__(self) -> bytes:
        return b"".join(self)


def decode(data: bytes | memoryview | LargeEncoding) -> list[Change]:
    """Decode the output of :func:`encode`.  Raise :exc:`ValueError` if the data is invalid."""
    if isinstance(data, LargeEncoding):
        return list(data.changes)
    try:
        return _DECODER.decode(data)
    except (msgspec.MsgspecError, RecursionError) as problem:
        raise ValueError(f"undecodable changes: {problem}") from None
