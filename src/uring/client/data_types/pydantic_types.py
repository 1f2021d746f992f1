"""Converts and validates pydantic's types.  pydantic is imported only if a program uses them."""

import dataclasses
from collections.abc import Mapping
from functools import lru_cache, partial
from typing import Any

import msgspec
from attrs import frozen

from uring.client.data_types.fields import field_names, is_model
from uring.client.data_types.nested_types import types_in
from uring.client.data_types.unknown_fields import ignoring_unknown_fields
from uring.client.transport import json_text


@frozen
class Converter:
    """Converts values of the type ``kind`` with pydantic's TypeAdapter."""

    kind: Any

    def dump(self, value: Any) -> Any:
        if is_model(type(value)):
            dump = value.model_dump
        else:
            dump = partial(_adapter(self.kind).dump_python, value, warnings=False)
        msgspec.to_builtins(dump(), enc_hook=_refuse_secret)
        # pydantic reads a field by its ``alias``, but not by its ``serialization_alias``.  Try
        # dumping with and without aliases, and use the first form that can be read back.
        reasons = []
        for by_alias in True, False:
            plain = dump(mode="json", by_alias=by_alias, round_trip=True)
            try:
                self._check_fields_are_read(plain)
            except ValueError as error:
                reasons.append(error)
            else:
                return plain
        raise reasons[0]

    def load(self, plain: Any) -> Any:
        return ignoring_unknown_fields(self._validate, plain)

    def _validate(self, plain: Any) -> Any:
        # Validate from JSON text, because otherwise a strict model rejects dates given as strings.
        text = json_text.encode(plain)
        if is_model(self.kind):  # it may override the method, for example to convert older data
            return self.kind.model_validate_json(text)
        return _adapter(self.kind).validate_json(text)

    def _check_fields_are_read(self, plain: Any) -> None:
        """Raise ValueError if loading ``plain`` would lose a field.

        pydantic silently ignores a field with an unexpected name, and uses its default instead.
        """
        dump = partial(_adapter(self.kind).dump_json, self._validate(plain), round_trip=True)
        if dump(exclude_unset=True) != dump():
            raise ValueError(
                "a field would be read back as its default; "
                "if it has an alias, give its model populate_by_name=True"
            )


def supports(kind: Any) -> bool:
    try:
        _adapter(kind)
    except TypeError, NameError, RuntimeError:  # the base of pydantic's errors varies by version
        return False
    return True


def is_dataclass(kind: Any) -> bool:
    return dataclasses.is_dataclass(kind) and hasattr(kind, "__pydantic_validator__")


def classes_in(kind: Any) -> list[type]:
    """Return the pydantic models and dataclasses in the type ``kind``, and in its fields."""
    return [each for each in types_in(kind) if is_model(each) or is_dataclass(each)]


def validate_dataclasses(value: Any) -> None:
    """Apply the validators and defaults of the pydantic dataclasses that msgspec has created.

    msgspec sets their fields directly, so call each one's ``__init__``, the innermost first.
    """
    kind = type(value)
    if is_model(kind):
        return
    if (names := field_names(value)) is not None:
        parts = [getattr(value, name, None) for name in names]
    elif isinstance(value, Mapping):
        parts = list(value.values())
    else:
        parts = list(value) if isinstance(value, list | tuple | set | frozenset) else []
    for part in parts:
        validate_dataclasses(part)
    if is_dataclass(kind):
        kind.__init__(value, **_arguments_of(value))


def _arguments_of(value: Any) -> dict[str, Any]:
    from pydantic.fields import FieldInfo

    arguments = {}
    for field in dataclasses.fields(value):
        given = getattr(value, field.name, None)
        # For a missing field, msgspec takes the class's Field(...) itself as the default.
        if field.init and not isinstance(given, FieldInfo):
            arguments[_argument_name(type(value), field.name)] = given
    return arguments


def _argument_name(kind: Any, name: str) -> str:
    alias = kind.__pydantic_fields__[name].validation_alias
    choices = getattr(alias, "choices", [alias])
    return next((each for each in choices if isinstance(each, str)), name)


@lru_cache(maxsize=256)
def _adapter(kind: Any) -> Any:
    from pydantic import TypeAdapter

    return TypeAdapter(kind)


def _refuse_secret(value: Any) -> None:
    if hasattr(value, "get_secret_value"):
        raise TypeError("pydantic would store a secret as asterisks; pass the secret's ID instead")
