"""Protocol Buffers and protobuf JSON codecs, derived from the fields of Message classes."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from functools import cache, lru_cache, partial
from itertools import repeat
from typing import Annotated, Any, ClassVar, Literal, TypeAlias, get_args, get_origin

import msgspec
from attrs import define, frozen
from msgspec import Meta, Struct

Unsigned: TypeAlias = Annotated[int, Meta(ge=0)]
"""A protobuf uint64.  Like a plain ``int`` (int64), it is encoded as a string in JSON."""
Unsigned32: TypeAlias = Annotated[int, Meta(ge=0, le=(1 << 32) - 1)]
"""A protobuf uint32.  It is encoded as a number in JSON."""

VARINT = 0
FIXED64 = 1
BYTES = 2
FIXED32 = 5
_SKIPPED = {FIXED64: 8, FIXED32: 4}
_INT64_END = 1 << 63
_UINT64_MASK = (1 << 64) - 1

REQUEST_FIELDS_MAX = 65_536
"""The maximum number of fields in a request, including those of nested messages.  Decoding this
many fields takes about 50 ms.  Without the limit, a request of the maximum size could contain over
a million fields."""
_ENDLESS = repeat(None)


class DecodingError(ValueError):
    """The data is not a valid message of the expected type."""


class TooManyFields(DecodingError):
    """A request has more than REQUEST_FIELDS_MAX fields."""


class Message(Struct, frozen=True):
    """The base class of all protobuf messages.

    Fields that have their default value are not encoded.  A field of type ``X | None`` is a nested
    message.  A ``Literal`` field is an enum whose values are numbered from 0.
    """

    numbers: ClassVar[dict[str, int]] = {}
    """Explicit field numbers, by name.  Other fields are numbered by their position,
    starting at 1."""


@define(eq=False)
class LongList:
    """A lazy value for a repeated field.  Its items are converted only while they are encoded."""

    _items: Sequence[Any]
    _convert: Callable[[Any], Any]

    def __iter__(self) -> Iterator[Any]:
        return map(self._convert, self._items)


@frozen
class _Kind:
    """A protobuf value type: its wire type, and its encoding and decoding functions."""

    wire: int
    encode: Callable[[bytes, Any], bytes]
    """Takes an encoded tag and a value, and returns the encoded field."""
    decode: Callable[[Any], Any]
    to_json: Callable[[Any], Any]
    from_json: Callable[[Any], Any] = lambda value: value
    """Converts a parsed JSON value to the form that ``msgspec.convert`` expects."""
    shape: type[Message] | None = None
    """The message class if the value is a nested message, or else None."""


@frozen
class Field:
    name: str
    place: int
    kind: _Kind
    encode: Callable[[Any], bytes]
    default: Any
    is_repeated: bool


@lru_cache(maxsize=4096)  # The same numbers, such as the cluster ID, are encoded over and over.
def encode_number(tag: bytes, number: int) -> bytes:
    number &= _UINT64_MASK
    parts = bytearray(tag)
    while number >= 128:
        parts.append(number & 127 | 128)
        number >>= 7
    parts.append(number)
    return bytes(parts)


def _encode_bytes(tag: bytes, data: bytes) -> bytes:
    return encode_number(tag, len(data)) + data


def _same(value: Any) -> Any:
    return value


def _signed(number: int) -> int:
    return number - (1 << 64) if number >= _INT64_END else number


_KINDS: dict[Any, _Kind] = {
    int: _Kind(VARINT, encode_number, _signed, str),
    Unsigned: _Kind(VARINT, encode_number, int, str),
    Unsigned32: _Kind(VARINT, encode_number, lambda value: value & 0xFFFFFFFF, _same),
    bool: _Kind(VARINT, encode_number, bool, _same),
    bytes: _Kind(BYTES, _encode_bytes, bytes, _same),
    str: _Kind(BYTES, lambda tag, text: _encode_bytes(tag, text.encode()), bytes.decode, _same),
}


def _kind(shape: Any) -> _Kind:
    if shape in _KINDS:
        return _KINDS[shape]
    if get_origin(shape) is Literal:
        names = get_args(shape)

        def name(value: Any) -> Any:
            return names[value] if type(value) is int and 0 <= value < len(names) else value

        def encode_name(tag: bytes, name: str) -> bytes:
            return encode_number(tag, names.index(name))

        return _Kind(VARINT, encode_name, names.__getitem__, _same, name)
    return _Kind(
        BYTES,
        lambda tag, message: _encode_bytes(tag, encode(message)),
        _same,
        _to_builtins,
        lambda value: _to_fields(shape, value),
        shape,
    )


@cache
def fields_of(shape: type[Message]) -> dict[int, Field]:
    """Return a message's fields by protobuf tag, which combines field number and wire type."""
    found = {}
    for place, field in enumerate(msgspec.structs.fields(shape)):
        number = shape.numbers.get(field.name, place + 1)
        is_repeated = get_origin(field.type) is tuple
        is_message = field.default is None
        kind = _kind(get_args(field.type)[0] if is_repeated or is_message else field.type)
        tag = number << 3 | kind.wire
        encode = partial(kind.encode, encode_number(b"", tag))
        found[tag] = Field(field.name, place, kind, encode, field.default, is_repeated)
    return found


# -- Protocol Buffers ------------------------------------------------------------------------------


def encode(message: Message) -> bytes:
    parts: list[bytes] = []
    for field in fields_of(type(message)).values():
        value = getattr(message, field.name)
        if value != field.default:
            if field.is_repeated:
                parts.extend(map(field.encode, value))
            else:
                parts.append(field.encode(value))
    return b"".join(parts)


def decode_request[M: Message](shape: type[M], data: bytes) -> M:
    """Like :func:`decode`, but raise TooManyFields if there are over REQUEST_FIELDS_MAX fields."""
    try:
        return decode(shape, data, 0, repeat(None, REQUEST_FIELDS_MAX))
    except StopIteration:
        raise TooManyFields from None


def decode[M: Message](
    shape: type[M], data: bytes, position: int = 0, steps: Iterator[None] = _ENDLESS
) -> M:
    """Decode a ``shape`` message from ``data[position:]``, or raise DecodingError.

    Unknown fields are ignored, because newer clients may send them.  Each field consumes one item
    from ``steps``, so a finite iterator limits the number of fields.
    """
    fields = fields_of(shape)
    values = [*shape.__struct_defaults__]
    lists: dict[int, list[Any]] = {}
    try:
        while position < len(data):
            next(steps)
            tag = data[position]
            position += 1
            if tag >= 128:
                tag, position = _read_varint(data, position - 1)
            wire = tag & 7
            field = fields.get(tag)
            if wire in _SKIPPED:
                position += _SKIPPED[wire]
                continue
            content: Any = data[position]
            position += 1
            if content >= 128:
                content, position = _read_varint(data, position - 1)
            if wire == BYTES:  # The varint was the length of the data that follows.
                start, position = position, position + content
                content = data[start:position]
            elif wire != VARINT:
                raise DecodingError("a field has an unknown type")
            if field is not None and field.kind.shape is not None:
                content = decode(field.kind.shape, content, 0, steps)
            if field is None or field.is_repeated:
                _add_repeated(lists, fields, tag, content, steps)
            else:
                values[field.place] = field.kind.decode(content)
        if position > len(data):
            raise DecodingError("the message is incomplete")
        for place, items in lists.items():
            values[place] = tuple(items)
        return shape(*values)
    except (IndexError, KeyError, UnicodeDecodeError, RecursionError) as problem:
        raise DecodingError(f"invalid {shape.__name__}: {problem}") from None


def _add_repeated(
    lists: dict[int, list[Any]],
    fields: dict[int, Field],
    tag: int,
    content: Any,
    steps: Iterator[None],
) -> None:
    """Append ``content`` to the repeated field with this ``tag``.  Ignore unknown fields.

    A repeated field of numbers may arrive one number at a time, or packed into one byte string.
    """
    field = fields.get(tag)
    packed = fields.get(tag - BYTES)
    if field is not None:
        lists.setdefault(field.place, []).append(field.kind.decode(content))
    elif packed is not None and packed.is_repeated:
        numbers = lists.setdefault(packed.place, [])
        position = 0
        while position < len(content):
            next(steps)
            number, position = _read_varint(content, position)
            numbers.append(packed.kind.decode(number))


def _read_varint(data: bytes, position: int) -> tuple[int, int]:
    """Return the varint at ``position``, and the offset after it.

    Raise IndexError if ``data`` ends in the middle of the varint.
    """
    byte = data[position]
    if byte < 128:
        return byte, position + 1
    number = byte & 127
    shift = 7
    while shift < 70:
        position += 1
        byte = data[position]
        number |= (byte & 127) << shift
        if byte < 128:
            return number & _UINT64_MASK, position + 1
        shift += 7
    raise DecodingError("an integer has more than 10 bytes")


# -- JSON ------------------------------------------------------------------------------------------


def _to_builtins(message: Message) -> dict[str, Any]:
    found = {}
    for field in fields_of(type(message)).values():
        value = getattr(message, field.name)
        if value != field.default:
            to_json = field.kind.to_json
            found[field.name] = [*map(to_json, value)] if field.is_repeated else to_json(value)
    return found


def to_json(message: Message) -> bytes:
    return msgspec.json.encode(_to_builtins(message))


@cache
def _json_names(shape: type[Message]) -> dict[str, Field]:
    """Return a message's fields by JSON name.  Both snake_case and camelCase are accepted."""
    found = {}
    for field in fields_of(shape).values():
        first, *others = field.name.split("_")
        found[field.name] = found[first + "".join(map(str.title, others))] = field
    return found


def _to_fields(shape: type[Message], value: Any) -> Any:
    """Rename a JSON object's keys to the field names of ``shape``.

    Unknown keys and null values are dropped.
    """
    if not isinstance(value, dict):
        return value
    names = _json_names(shape)
    found = {}
    for name, content in value.items():
        field = names.get(name)
        if field is None or content is None:
            continue
        convert = field.kind.from_json
        is_list = field.is_repeated and isinstance(content, list)
        found[field.name] = [*map(convert, content)] if is_list else convert(content)
    return found


def request_from_json[M: Message](shape: type[M], data: bytes) -> M:
    """Like :func:`from_json`, but raise TooManyFields if REQUEST_FIELDS_MAX is exceeded."""
    # Estimate the number of fields without parsing, by counting commas and opening braces.  Stored
    # keys and values are base64-encoded, so they contain neither character.
    if data.count(b",") + data.count(b"{") > REQUEST_FIELDS_MAX:
        raise TooManyFields
    return from_json(shape, data)


def from_json[M: Message](shape: type[M], data: bytes) -> M:
    """Decode a ``shape`` message from JSON, or raise DecodingError."""
    try:
        return msgspec.convert(
            _to_fields(shape, msgspec.json.decode(data or b"{}")), shape, strict=False
        )
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as problem:
        raise DecodingError(str(problem)) from None
