"""Finds the types that a ``data_type`` is made of."""

from __future__ import annotations

from contextlib import suppress
from typing import Any, get_args, get_origin, get_type_hints

from uring.client.data_types.fields import is_model


def types_in(kind: Any, includes_fields: bool = True) -> list[Any]:
    """Return ``kind`` and its parts, except the fields of pydantic's models."""
    seen = []
    waiting = [kind]
    while waiting:
        each = waiting.pop()
        if each is None or each in seen:
            continue
        seen.append(each)
        waiting += [get_origin(each), *get_args(each)]
        if includes_fields and isinstance(each, type) and not is_model(each):
            with suppress(NameError, TypeError):  # msgspec reports the annotations that matter
                waiting += get_type_hints(each).values()
        elif _is_alias(each):
            waiting.append(each.__value__)
    return seen


def with_defaults(kind: Any) -> Any:
    """Fill in the defaults of a generic type's parameters, which msgspec would take as Any."""
    parameters = () if get_origin(kind) or is_model(kind) else getattr(kind, "__type_params__", ())
    if parameters and all(each.has_default() for each in parameters):
        return kind[*(each.__default__ for each in parameters)]
    return kind


def refuse_recursive_aliases(kind: Any) -> None:
    """Raise TypeError for an alias on which msgspec would overflow its stack, or never return."""
    for alias in filter(_is_alias, types_in(kind)):
        if alias in types_in(alias.__value__, includes_fields=False):
            raise TypeError(
                f"the alias {alias} refers to itself, which only a class can; use a dataclass "
                "with a field of its own type, or Any for arbitrary JSON"
            )


def _is_alias(kind: Any) -> bool:
    return type(kind).__name__ == "TypeAliasType"  # typing_extensions has a class of its own
