"""How a member's address and instance ID are encoded in the log and in the state."""

from typing import NamedTuple

import msgspec
from msgspec import Struct

from uring.core.keyspace.commands import Call


class MemberRecord(Struct, frozen=True, array_like=True):
    """A member's address ("host:port"), and the 16-byte instance ID of its data directory.

    ``instance`` is empty if the member was added by address and has not connected yet.
    """

    address: str
    instance: bytes = b""

    def line(self) -> str:
        """Return the record in the text form in which the state stores it."""
        return f"{self.address} {self.instance.hex()}"


class ChangeContext(NamedTuple):
    """The payload that uring attaches to a Raft configuration change for ``node_id``."""

    node_id: int
    member: MemberRecord
    cluster_version: int
    """The version to raise the cluster to, or 0 to leave it unchanged (see cluster_version.py)."""
    call: Call | None = None
    """The client request that asked for this change (cluster version 4 and later).

    Applying the change records the request as finished, so that a late retry is recognized.
    """


_CONTEXT = msgspec.msgpack.Decoder(ChangeContext)


def load_member(line: str) -> MemberRecord:
    """Parse the output of :meth:`MemberRecord.line`."""
    address, _, instance = line.partition(" ")
    return MemberRecord(address, bytes.fromhex(instance))


def encode_member(
    node_id: int, member: MemberRecord, cluster_version: int = 0, call: Call | None = None
) -> bytes:
    """Return the encoding of a :class:`ChangeContext`."""
    fields = (node_id, member, cluster_version)
    return msgspec.msgpack.encode(fields if call is None else (*fields, call))


def decode_member(context: bytes) -> ChangeContext:
    """Decode :func:`encode_member`'s output.  Raise ``msgspec.DecodeError`` if it is malformed."""
    return _CONTEXT.decode(context)
