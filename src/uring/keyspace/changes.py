"""Changes of keys, as watches get them and the history stores them."""

from __future__ import annotations

import io
from collections.abc import Sequence
from typing import TypeAlias

import msgspec
from msgspec import Struct

from uring.keyspace.commands import Txn, TxnResult
from uring.keyspace.records import KeyValue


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


def encode_after(head: bytes, changes: Sequence[Change]) -> bytes:
    """Return ``head + encode(changes)``, in half the time and memory if the changes are large."""
    array_header = _ENCODER.encode([None] * len(changes)).removesuffix(_NIL * len(changes))
    buffer = io.BytesIO()
    buffer.write(head + array_header)
    for change in changes:
        buffer.write(_ENCODER.encode(change))
    return buffer.getvalue()  # this is no copy


def decode(data: bytes | memoryview) -> list[Change]:
    """Return the changes that :func:`encode` was given.  Raises :exc:`ValueError`."""
    try:
        return _DECODER.decode(data)
    except (msgspec.MsgspecError, RecursionError) as problem:
        raise ValueError(f"undecodable changes: {problem}") from None
