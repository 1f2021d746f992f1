"""The wire encoding of messages between nodes.  A frame holds several messages for one peer."""

import typing
from collections.abc import Iterable
from typing import Annotated, Any

import msgspec
from msgspec import Meta

from uring.raft_node.peers import messages
from uring.raft_node.raft.encoding import DecodeError, decode_entry
from uring.raft_node.raft.messages import Append, Message
from uring.raft_node.raft.types import Entry

VERSION = 1
"""The version of the wire encoding.  Frames with any other version are rejected."""

type PeerMessage = Message | messages.Envelope

_Count = Annotated[int, Meta(ge=0, le=2**63 - 1)]
_WIRE_TYPES: dict[Any, Any] = {int: _Count, tuple[Entry, ...]: list[bytes]}
"""Maps a message field's type to its type on the wire, where the two differ."""

_CLASSES: tuple[type, ...] = (*typing.get_args(Message), *typing.get_args(messages.Envelope))
"""All message classes.  A class's position here is its tag on the wire, so new classes must be
added at the end of ``messages.Envelope``."""


def _struct(tag: int, cls: type) -> type[msgspec.Struct]:
    """Return a Struct class that describes how the message class ``cls`` looks on the wire.

    msgspec uses the Struct to validate the types and ranges of received fields.

    Fields are encoded by position, so add new fields at the end.  Give them a default, because
    older releases do not send them.  Older releases ignore extra fields that they receive.
    """
    fields = [
        (each.name, _WIRE_TYPES.get(each.type, each.type), each.default)
        for each in msgspec.structs.fields(cls)
    ]
    return msgspec.defstruct(
        cls.__name__,
        fields,
        tag_field="_tag",
        tag=tag,
        array_like=True,
        kw_only=True,
        frozen=True,
        gc=False,
    )


_TAGS = {cls: tag for tag, cls in enumerate(_CLASSES)}
_STRUCTS = {_struct(tag, cls): cls for tag, cls in enumerate(_CLASSES)}
_ENTRIES = 1 + Append.__struct_fields__.index("entries")
"""The index of the ``entries`` field in an encoded Append, whose first item is the tag."""
_ENCODER = msgspec.msgpack.Encoder()
_DECODER: msgspec.msgpack.Decoder[Any] = msgspec.msgpack.Decoder(
    tuple[int, list[typing.Union[tuple(_STRUCTS)]]]  # type: ignore[misc]  # noqa: UP007
)


def encode_messages(messages: Iterable[PeerMessage]) -> bytes:
    return _ENCODER.encode((VERSION, [*map(_to_wire, messages)]))


def _to_wire(message: PeerMessage) -> list[Any]:
    values = [_TAGS[type(message)], *msgspec.structs.astuple(message)]
    if type(message) is Append and message.entries:
        values[_ENTRIES] = [entry.record for entry in message.entries]
    return values


def decode_messages(payload: bytes) -> list[PeerMessage]:
    """Decode the output of :func:`encode_messages`.  Bad input raises :exc:`DecodeError`."""
    try:
        version, structs = _DECODER.decode(payload)
    except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
        raise DecodeError(f"undecodable messages: {problem}") from None
    if version != VERSION:
        raise DecodeError(f"messages of version {version}; this node speaks {VERSION}")
    return [*map(_from_wire, structs)]


def _from_wire(struct: msgspec.Struct) -> PeerMessage:
    cls = _STRUCTS[type(struct)]
    fields = msgspec.structs.asdict(struct)
    if cls is Append:
        fields["entries"] = tuple(map(decode_entry, fields["entries"]))
    message: PeerMessage = cls(**fields)
    if type(message) is Append:
        _check_entries(message)
    return message


def _check_entries(message: Append) -> None:
    """Check that an Append's indexes are consecutive and its terms never decrease (paper, 5.3)."""
    index = message.prev_index
    term = message.prev_term
    for entry in message.entries:
        index += 1
        if entry.index != index or not term <= entry.term <= message.term:
            raise DecodeError(
                f"entry {entry.term}/{entry.index} cannot follow {term}/{index - 1} "
                f"in term {message.term}"
            )
        term = entry.term
