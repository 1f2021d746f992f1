"""Decodes requests within limits, and converts messages to and from etcd's JSON."""

from functools import cache
from typing import Any

import msgspec
from google.protobuf.descriptor import FieldDescriptor
from google.protobuf.json_format import MessageToDict
from google.protobuf.message import DecodeError, Message

type Fields = dict[str, Any]
"""A message's fields by name.  A constructor accepts them in place of a nested message, which is
twice as fast.  A repeated field may be any iterable, and None leaves a field out."""

REQUEST_FIELDS_MAX = 65_536
"""The maximum number of fields in a request, including those of nested messages.  Without the
limit, a request of the maximum size could hold a million messages, which fill 100 MB."""
_JSON_TYPES: dict[int, Any] = {
    FieldDescriptor.CPPTYPE_BOOL: bool,
    FieldDescriptor.CPPTYPE_ENUM: int | str,
    FieldDescriptor.CPPTYPE_STRING: str,
}
"""The types of JSON's values, other than bytes, messages and integers."""


class TooManyFields(DecodeError):
    """A request has more than REQUEST_FIELDS_MAX fields."""


def decode_request[M: Message](shape: type[M], data: bytes) -> M:
    """Decode a ``shape`` message, or raise DecodeError, which may be TooManyFields."""
    request = shape.FromString(data)
    if len(data) > REQUEST_FIELDS_MAX:  # A field takes at least one byte.
        _limit_fields(request)
    return request


def _limit_fields(request: Message) -> None:
    count = 0
    waiting = [request]
    while waiting:
        for field, value in waiting.pop().ListFields():
            values = value if field.is_repeated else (value,)
            count += len(values)
            if count > REQUEST_FIELDS_MAX:
                raise TooManyFields
            if field.message_type is not None:
                waiting += values


def varint(number: int) -> bytes:
    """Encode a field's tag or length.  The package has no public function for that."""
    if number < 0x80:
        return number.to_bytes()
    return (number & 0x7F | 0x80).to_bytes() + varint(number >> 7)


def to_json(message: Message) -> bytes:
    return msgspec.json.encode(MessageToDict(message, preserving_proto_field_name=True))


def to_json_items(message: Message) -> bytes:
    """Return the items of the only field of ``message``, which is repeated, without brackets."""
    return to_json(message).partition(b"[")[2][:-2]


def request_from_json[M: Message](shape: type[M], data: bytes) -> M:
    """Like :func:`decode_request`, but for JSON."""
    # Estimate the number of fields without parsing, by counting commas and opening braces.  Stored
    # keys and values are base64-encoded, so they contain neither character.
    if data.count(b",") + data.count(b"{") > REQUEST_FIELDS_MAX:
        raise TooManyFields
    try:
        return shape(**_to_fields(shape.DESCRIPTOR, msgspec.json.decode(data or b"{}")))
    except (msgspec.MsgspecError, ValueError, RecursionError) as problem:
        raise DecodeError(str(problem)) from None


def _to_fields(descriptor: Any, content: Any) -> Fields:
    """Convert a JSON object, without its unknown names and null values.

    The package's ParseDict would store a wrong value, because it skips the invalid characters in
    base64.  And it ignores unknown names only together with misspelled values of enums.
    """
    known = _by_json_name(descriptor)
    fields = {}
    for name, value in msgspec.convert(content, dict).items():
        if (field := known.get(name)) is None or value is None:
            continue
        try:
            if field.is_repeated:
                converted = [_to_value(field, each) for each in msgspec.convert(value, list)]
            else:
                converted = _to_value(field, value)
        except msgspec.ValidationError as problem:
            raise DecodeError(f"{name}: {problem}") from None
        fields[field.name] = converted
    return fields


def _to_value(field: FieldDescriptor, value: Any) -> Any:
    if field.message_type is not None:
        return _to_fields(field.message_type, value)
    kind = bytes if field.type == field.TYPE_BYTES else _JSON_TYPES.get(field.cpp_type, int)
    return msgspec.convert(value, kind, strict=False)


@cache
def _by_json_name(descriptor: Any) -> dict[str, FieldDescriptor]:
    """Return a message's fields by their names in both snake_case and camelCase."""
    return {name: field for field in descriptor.fields for name in (field.name, field.json_name)}
