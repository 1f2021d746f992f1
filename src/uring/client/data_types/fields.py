"""Reads the fields of a dataclass, or of a class of attrs, msgspec or pydantic."""

import dataclasses
from typing import Any

import attrs
import msgspec


def is_model(kind: Any) -> bool:
    """Return whether ``kind`` is a pydantic model, without importing pydantic."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def field_names(value: Any) -> list[str] | None:
    """Return the fields that make up ``value``, or None if its class has no fields."""
    kind = type(value)
    if is_model(kind):
        given = value.model_fields_set
        declared = [
            name for name, it in kind.model_fields.items() if name in given or not it.exclude
        ]
        return [*declared, *(value.model_extra or ())]
    if dataclasses.is_dataclass(kind):
        return [field.name for field in dataclasses.fields(kind)]
    if attrs.has(kind):
        return [field.name for field in attrs.fields(kind) if field.init]
    return list(kind.__struct_fields__) if isinstance(value, msgspec.Struct) else None
