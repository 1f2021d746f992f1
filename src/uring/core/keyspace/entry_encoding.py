"""Encodes and decodes log entries.  Each entry holds a batch of commands from one node."""

from collections.abc import Sequence

import msgspec
from msgspec import Raw, Struct
from msgspec.structs import astuple

from uring.core.keyspace.commands import Command


class ProposalError(ValueError):
    """The data is not a valid proposal, or a command cannot be encoded."""


class Proposal(Struct, array_like=True, forbid_unknown_fields=True):
    """A batch of commands, with the identifiers that ensure it is applied at most once.

    ``proposer`` is the node that proposed the batch, and ``incarnation`` identifies one run of that
    node's process.  ``sequence`` numbers the batches within that run.  The node will never again
    propose a batch numbered below ``floor`` (see batch_deduplication.py).

    ``tokens`` is the revision of the access tokens that the commands were authorized against (see
    :mod:`uring.core.auth.tokens`).

    ``version`` is the cluster version whose rules apply.  The field is omitted for version 1,
    because releases that support only that version reject unknown fields.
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
    """Encode a whole proposal, or commands that will become part of a proposal.

    Raise :exc:`ProposalError` for invalid Unicode, and for integers that exceed 64 bits.
    """
    try:
        if type(content) is Proposal and content.version == 1:
            return _ENCODER.encode(astuple(content)[:-1])
        return _ENCODER.encode(content)
    except (ValueError, OverflowError) as problem:
        raise ProposalError(f"cannot be encoded: {problem}") from None


def encode_commands(commands: Sequence[Command]) -> bytes:
    """Encode ``commands`` as a fragment for :func:`join`: an array without its header.

    Raise :exc:`ProposalError` if a command cannot be encoded.
    """
    if len(commands) == 1:
        return encode(commands[0])
    return encode(commands)[len(_head(len(commands))) :]


def decode_commands(count: int, data: bytes) -> list[Command]:
    """Decode the output of :func:`encode_commands`, which contains ``count`` commands."""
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
    """Build an encoded proposal from fragments that :func:`encode_commands` returned.

    ``count`` is the total number of commands in all the fragments.
    """
    whole = Raw(b"".join((_head(count), *commands)))
    fields = (proposer, incarnation, sequence, floor, whole, tokens)
    return _ENCODER.encode(fields if version == 1 else (*fields, version))


def _head(count: int) -> bytes:
    """Return the MessagePack header for an array of ``count`` items."""
    if count < 16:
        return bytes((0x90 | count,))
    if count < 1 << 16:
        return b"\xdc" + count.to_bytes(2)
    return b"\xdd" + count.to_bytes(4)


def decode(data: bytes) -> Proposal:
    """Decode a log entry's data.  Raise :exc:`ProposalError` if it is not a valid proposal."""
    try:
        return _DECODER.decode(data)
    except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
        raise ProposalError(f"undecodable proposal: {problem}") from None
