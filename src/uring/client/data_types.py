"""Converts the data of timers and items between the program's own type and plain JSON."""

from __future__ import annotations

import dataclasses
from decimal import Decimal
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any

import attrs
import msgspec
from attrs import frozen

from uring.client.errors import InvalidType, InvalidValue
from uring.client.transport import json_text

if TYPE_CHECKING:
    from collections.abc import Hashable

_SUPPORTED = "a dataclass, a TypedDict, or a class of attrs, msgspec or pydantic"


@frozen
class DataType:
    """Converts data for a set of timers or assignments.

    ``kind`` is the ``data_type`` that the user passed.  If it is None, data is not converted.
    """

    kind: Any = None

    def __attrs_post_init__(self) -> None:
        if self.kind is None:
            return
        try:
            _check_kind(self.kind)
        except (TypeError, NameError) as error:
            raise InvalidType(f"cannot use {self.kind!r:.100} as data_type: {error}") from None

    @property
    def name(self) -> str:
        return self.kind.__name__ if isinstance(self.kind, type) else repr(self.kind)

    def to_json(self, value: Any) -> Any:
        """Return ``value`` as plain JSON, or raise InvalidType if it cannot be converted back."""
        if self.kind is None:
            return value
        try:
            plain = msgspec.to_builtins(value, str_keys=True, enc_hook=_dump_model)
            # Validate by converting back, because dataclasses and Structs do not check the types of
            # their fields on construction.
            restored = self._convert(plain)
        except (TypeError, ValueError, RecursionError, msgspec.MsgspecError) as error:
            raise InvalidType(f"data must be of type {self.name}: {error}") from None
        if not _has_same_type(value, restored):
            raise InvalidType(f"data must be of type {self.name}, not {value!r:.100}")
        _check_unchanged(value, restored, "data")
        return plain

    def from_json(self, plain: Any) -> Any:
        """Convert stored JSON to the user's type, or raise InvalidValue if it does not match."""
        if self.kind is None:
            return plain
        try:
            return self._convert(plain)
        except Exception as error:  # the program's validators may raise anything
            raise InvalidValue(f"the stored data does not fit {self.name}: {error}") from None

    def for_listing(self, plain: Any, error: str | None) -> tuple[Any, str | None]:
        """Return the (data, error) pair to show in a listing of timers or items.

        If the data does not match the user's type, it is returned as plain JSON, with an error.
        """
        try:
            return self.from_json(plain), error
        except InvalidValue as problem:
            return plain, error or str(problem)

    def _convert(self, plain: Any) -> Any:
        return msgspec.convert(plain, self.kind, str_keys=True, dec_hook=_load_model)


UNTYPED = DataType()


@lru_cache(maxsize=256)
def _check_kind(kind: Hashable) -> None:
    """Raise TypeError if ``kind`` is not supported as a ``data_type``.

    The result is cached, because the framework integrations repeat this check on every call.
    """
    from msgspec.inspect import CustomType, type_info

    info = type_info(kind)
    if isinstance(info, CustomType) and not _is_model(info.cls):
        raise TypeError(f"pass a type such as {_SUPPORTED}")
    msgspec.json.Decoder(kind)


def _has_same_type(value: Any, restored: Any) -> bool:
    """Return whether ``value`` still has its type after the round trip through JSON.

    This rejects a dictionary, or an instance of another class, that merely has the right fields.
    """
    if isinstance(value, list) and isinstance(restored, list):
        return all(map(_has_same_type, value, restored))
    if isinstance(value, int) and isinstance(restored, float):
        return True
    return isinstance(value, type(restored))


def _check_unchanged(value: Any, restored: Any, place: str) -> None:
    """Raise InvalidType if the round trip through JSON has changed a part of ``value``.

    That happens to a private attribute, to a field that its class converts on each construction,
    and to a member of a union that looks like an earlier member.  ``==`` would be too strict,
    because a subclass is read back as its base, and a UUID in an untyped field as a string.
    """
    if _field_names(value) is not None and (names := _field_names(restored)) is not None:
        is_same = isinstance(value, type(restored))
        for name in names if is_same else ():
            parts = getattr(value, name, None), getattr(restored, name, None)
            _check_unchanged(*parts, f"{place}.{name}")
    elif isinstance(value, dict) and isinstance(restored, dict):
        is_same = True
        for key in value.keys() & restored.keys():
            _check_unchanged(value[key], restored[key], f"{place}[{key!r}]")
    elif isinstance(value, list | tuple) and isinstance(restored, list | tuple):
        is_same = len(value) == len(restored)
        for index, parts in enumerate(zip(value, restored, strict=True) if is_same else ()):
            _check_unchanged(*parts, f"{place}[{index}]")
    elif type(value) is type(restored) and isinstance(value, str | int | float | Decimal):
        is_same = value == restored
    else:
        is_same = value is None or restored is not None
    if not is_same:
        raise InvalidType(
            f"{place} would be read back as {restored!r:.100}, not {value!r:.100}; change the "
            "data_type, so that JSON preserves the value"
        )


def _field_names(value: Any) -> list[str] | None:
    """Return the fields that ``value`` is meant to store, or None if its class has no fields."""
    kind = type(value)
    if _is_model(kind):
        return [name for name, field in kind.model_fields.items() if not field.exclude]
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    if attrs.has(kind):
        return [field.name for field in attrs.fields(kind) if field.init]
    return list(kind.__struct_fields__) if isinstance(value, msgspec.Struct) else None


def _is_model(kind: Any) -> bool:
    """Return whether ``kind`` is a pydantic model, without importing pydantic."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def _dump_model(value: Any) -> Any:
    if not _is_model(type(value)):
        raise TypeError(f"{type(value).__name__} cannot be stored as JSON")
    msgspec.to_builtins(value.model_dump(), enc_hook=_refuse_secret)
    # pydantic reads a field by its ``alias``, but not by its ``serialization_alias``.  Try dumping
    # with and without aliases, and use the first form that can be read back.
    reasons = []
    for by_alias in True, False:
        plain = value.model_dump(mode="json", by_alias=by_alias, round_trip=True)
        try:
            _check_fields_are_read(type(value), plain)
        except ValueError as error:
            reasons.append(error)
        else:
            return plain
    raise reasons[0]


def _check_fields_are_read(kind: Any, plain: Any) -> None:
    """Raise ValueError if loading ``plain`` into the model ``kind`` would lose a field.

    pydantic silently ignores a field with an unexpected name, and uses the default value instead.
    """
    dump = partial(_load_model(kind, plain).model_dump_json, round_trip=True)
    if dump(exclude_unset=True) != dump():
        raise ValueError(
            "a field would be read back as its default; "
            "if it has an alias, give its model populate_by_name=True"
        )


def _refuse_secret(value: Any) -> None:
    if hasattr(value, "get_secret_value"):
        raise TypeError("pydantic would store a secret as asterisks; pass the secret's ID instead")


def _load_model(kind: Any, plain: Any) -> Any:
    if not _is_model(kind):
        raise TypeError(f"{kind!r} cannot be read from JSON")
    # Validate from JSON text, because otherwise a strict model rejects dates given as strings.
    return kind.model_validate_json(json_text.encode(plain))
