"""Compares a value with the one that a job would receive after the round trip through JSON."""

from collections.abc import Mapping
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any

from uring.client.data_types.fields import field_names
from uring.client.errors import InvalidType

_JSON = (str, int, float, list, dict, type(None))
_COMPARABLE = (str, int, float, Decimal, bytes, date, timedelta, Enum, set, frozenset)
"""The types for which ``==`` is known to compare values, and not identities."""


def has_same_type(value: Any, restored: Any) -> bool:
    """Return whether ``value`` still has its type after the round trip through JSON.

    This rejects a dictionary, or an instance of another class, that merely has the right fields.
    """
    if isinstance(value, list) and isinstance(restored, list):
        return all(map(has_same_type, value, restored, strict=False))
    if isinstance(value, int) and isinstance(restored, float):
        return True
    return isinstance(value, type(restored))


def check_unchanged(value: Any, restored: Any, place: str) -> None:
    """Raise InvalidType if the round trip through JSON has changed a part of ``value``.

    That happens to an instance of a subclass, to a date in an untyped field, to a field that is
    excluded or converted on each construction, and to a member of a union that looks like another.
    """
    if (names := field_names(value)) is not None:
        # A generic model equals its parametrized form, which is a subclass.
        is_same = type(value) is type(restored) or value == restored
        for name in names if is_same else ():
            check_unchanged(_field(value, name), _field(restored, name), f"{place}.{name}")
    elif isinstance(value, Mapping) and isinstance(restored, Mapping):
        is_same = value.keys() <= restored.keys()
        for key in value if is_same else ():
            check_unchanged(value[key], restored[key], f"{place}[{key!r}]")
    # A tuple may become a list, or a field of type Sequence could not default to ().
    elif isinstance(value, list | tuple) and isinstance(restored, list | tuple):
        is_same = len(value) == len(restored) and _is_named(value) <= _is_named(restored)
        for index, parts in enumerate(zip(value, restored, strict=True) if is_same else ()):
            check_unchanged(*parts, f"{place}[{index}]")
    else:
        is_same = _is_same_value(value, restored)
    if not is_same:
        raise InvalidType(
            f"{place} would be read back as {restored!r:.100}, not {value!r:.100}; change the "
            "data_type, so that JSON preserves the value"
        )


def _field(value: Any, name: str) -> Any:
    part = getattr(value, name, None)
    # With use_enum_values, pydantic replaces each member with its value, except in a default.
    if isinstance(part, Enum) and getattr(value, "model_config", {}).get("use_enum_values"):
        return part.value
    return part


def _is_named(sequence: object) -> bool:
    return hasattr(sequence, "_fields")


def _is_same_value(value: Any, restored: Any) -> bool:
    # An ambiguous local time never equals a time in another zone, so compare their timestamps.
    if isinstance(value, datetime) and isinstance(restored, datetime) and value.tzinfo:
        return restored.tzinfo is not None and value.timestamp() == restored.timestamp()
    if type(value) is type(restored):
        return not isinstance(value, _COMPARABLE) or value == restored
    # Plain JSON may become the type that its field declares, as a string becomes a UUID.
    is_parsed = isinstance(value, _JSON) and not isinstance(restored, _JSON)
    return is_parsed or bool(value == restored)
