"""A member's address and data directory, as the log and the state record them."""

from __future__ import annotations

import msgspec
from msgspec import Struct


class Member(Struct, frozen=True, array_like=True):
    """The address ("host:port") of a member, and the instance id of its data directory (16 bytes).

    The instance is empty for a member that was added by its address and has not connected yet.
    """

    address: str
    instance: bytes = b""

    def line(self) -> str:
        """Return the text that the state stores."""
        return f"{self.address} {self.instance.hex()}"


_CONTEXT = msgspec.msgpack.Decoder(tuple[int, Member, int])


def load_member(line: str) -> Member:
    """Return the member that :meth:`Member.line` wrote."""
    address, _, instance = line.partition(" ")
    return Member(address, bytes.fromhex(instance))


def encode_member(node_id: int, member: Member, cluster_version: int = 0) -> bytes:
    """Return the context of a configuration change that concerns ``node_id``.

    A ``cluster_version`` above 0 raises that of the cluster (see cluster_version.py).
    """
    return msgspec.msgpack.encode((node_id, member, cluster_version))


def decode_member(context: bytes) -> tuple[int, Member, int]:
    """Return the arguments of :func:`encode_member`.  Raises ``msgspec.DecodeError``."""
    return _CONTEXT.decode(context)
