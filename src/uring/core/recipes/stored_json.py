"""Lenient decoding of stored JSON, which a later release or another program may have written."""

from collections.abc import Hashable
from functools import cache
from typing import Any, Protocol, Self, cast

import msgspec


class HasValue(Protocol):
    @property
    def value(self) -> str | bytes: ...


def decode[T](kind: type[T], value: str | bytes) -> T | None:
    """Decode JSON as ``kind``, ignoring unknown fields.  Return None if the value is invalid."""
    try:
        found: T = decoder(cast(Hashable, kind)).decode(value)
    except msgspec.DecodeError, UnicodeError, RecursionError:
        return None
    return found


@cache
def decoder(kind: Any) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(kind)


class Stored(msgspec.Struct, frozen=True, omit_defaults=True):
    def encode(self) -> str:
        return msgspec.json.encode(self).decode()

    @classmethod
    def decode(cls, value: str | bytes) -> Self | None:
        return decode(cls, value)

    @classmethod
    def of(cls, item: HasValue | None) -> Self | None:
        """Decode a key's value.  Return None if the key is missing or its value is invalid."""
        return None if item is None else decode(cls, item.value)
