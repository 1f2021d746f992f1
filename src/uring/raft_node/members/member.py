"""A member's address and data directory, as the log and the state record them."""

from __future__ import annotations

from typing import NamedTuple

import msgspec
from msgspec import Struct

from uring.core.keyspace.commands import Call


class MemberRecord(Struct, frozen=True, array_like=True):
    """The address ("host:port") of a member, and the instance id of its data directory (16 bytes).

    The instance is empty for a member that was added by its address and has not connected yet.
    """

    address: str
    instance: bytes = b""

    def line(self) -> str:
        """Return the text that the state stores."""
        return f"{self.address} {self.instance.hex()}"


class ChangeContext(NamedTuple):
    """The context of a configuration change that concerns ``node_id``."""

    node_id: int
    member: MemberRecord
    cluster_version: int
    """If it is above 0, it raises that of the cluster (see cluster_version.py)."""
    call: Call | None = None
    """The call of a client that this change finishes.  This needs cluster version 4."""


_CONTEXT = msgspec.msgpack.Decoder(ChangeContext)


def load_member(line: str) -> MemberRecord:
    """Return the member that :meth:`MemberRecord.line` wrote."""
    address, _, instance = line.partition(" ")
    return MemberRecord(address, bytes.fromhex(instance))


def encode_member(
    node_id: int, member: MemberRecord, cluster_version: int = 0, call: Call | None = None
) -> bytes:
    """Return the encoding of a :class:`ChangeContext`."""
    fields = (node_id, member, cluster_version)
    return msgspec.msgpack.encode(fields if call is None else (*fields, call))


def decode_member(context: bytes) -> ChangeContext:
    """Raises ``msgspec.DecodeError``."""
    return _CONTEXT.decode(context)
