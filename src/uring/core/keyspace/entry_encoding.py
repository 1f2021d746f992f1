"""The encoding of a log entry: a batch of commands that one node has gathered."""

from __future__ import annotations

from collections.abc import Sequence

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import astuple

from uring.core.keyspace.commands import Command


class ProposalError(ValueError):
    """The bytes are no proposal, or a command cannot be put into one."""


class Proposal(Struct, array_like=True, forbid_unknown_fields=True):
    """A batch of commands, and the name under which it applies at most once.

    ``sequence`` counts the batches of one ``incarnation`` of node ``proposer``; all below ``floor``
    are settled and will not be proposed again.  ``tokens`` is the revision of the tokens that the
    commands were checked against (see :mod:`uring.core.auth.tokens`).  ``version`` is the cluster
    version whose rules apply.  Version 1 is left out, because its programs refuse unknown fields.
    """

    proposer: int
    incarnation: int
    sequence: int
    floor: int
    commands: list[Command]
    tokens: int = 0
    version: int = 1


_ENCODER = msgspec.msgpack.Encoder()
_DECODER = msgspec.msgpack.Decoder(Proposal)
_COMMANDS = msgspec.msgpack.Decoder(list[Command])


def encode(content: Proposal | Command | Sequence[Command]) -> bytes:
    """Return a proposal as the data of an entry, or commands as parts of it.

    Raises :exc:`ProposalError` for text that is not Unicode and for integers beyond 64 bits.
    """
    try:
        if type(content) is Proposal and content.version == 1:
            return _ENCODER.encode(astuple(content)[:-1])
        return _ENCODER.encode(content)
    except (ValueError, OverflowError) as problem:
        raise ProposalError(f"cannot be encoded: {problem}") from None


def encode_commands(commands: Sequence[Command]) -> bytes:
    """Return ``commands`` as :func:`join` takes them.  Raises :exc:`ProposalError`."""
    if len(commands) == 1:
        return encode(commands[0])
    return encode(commands)[len(_head(len(commands))) :]


def decode_commands(count: int, data: bytes) -> list[Command]:
    """Return the ``count`` commands that :func:`encode_commands` was given."""
    return _COMMANDS.decode(_head(count) + data)


def join(
    proposer: int,
    incarnation: int,
    sequence: int,
    floor: int,
    count: int,
    commands: Sequence[bytes],
    tokens: int,
    version: int = 1,
) -> bytes:
    """Return a proposal that consists of ``count`` encoded commands."""
    whole = Raw(b"".join((_head(count), *commands)))
    fields = (proposer, incarnation, sequence, floor, whole, tokens)
    return _ENCODER.encode(fields if version == 1 else (*fields, version))


def _head(count: int) -> bytes:
    """Return what an array of ``count`` begins with in MessagePack."""
    if count < 16:
        return bytes((0x90 | count,))
    if count < 1 << 16:
        return b"\xdc" + count.to_bytes(2)
    return b"\xdd" + count.to_bytes(4)


def decode(data: bytes) -> Proposal:
    """Return what :func:`encode` was given.  Raises :exc:`ProposalError`."""
    try:
        return _DECODER.decode(data)
    except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
        raise ProposalError(f"undecodable proposal: {problem}") from None
