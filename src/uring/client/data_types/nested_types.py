"""Finds the types that a ``data_type`` is made of."""

from collections.abc import Callable, Iterable
from contextlib import suppress
from typing import Any, NewType, TypeVar, get_args, get_origin, get_type_hints

from uring.client.data_types.fields import is_model


def reachable(starts: Iterable[Any], successors: Callable[[Any], Iterable[Any]]) -> list[Any]:
    seen = []  # not a set, because the arguments of Annotated need not be hashable
    waiting = list(starts)
    while waiting:
        each = waiting.pop()
        if each is not None and each not in seen:
            seen.append(each)
            waiting += successors(each)
    return seen


def types_in(*kinds: Any, includes_fields: bool = True) -> list[Any]:
    """Return ``kinds`` and their parts, except the fields of pydantic's models."""

    def parts(each: Any) -> list[Any]:
        is_closed = is_model(each) or (isinstance(each, type) and not includes_fields)
        used = [*get_args(each), *(() if is_closed else definition_of(each))]
        return [get_origin(each), *_with_bounds(used)]

    return reachable(_with_bounds(list(kinds)), parts)


def definition_of(kind: Any) -> list[Any]:
    """Return the types that an alias, a NewType or a class names in its own definition."""
    if is_alias(kind):
        return [kind.__value__]
    if isinstance(kind, NewType):
        return [kind.__supertype__]
    if is_model(kind):
        return [field.annotation for field in kind.model_fields.values()]
    if isinstance(kind, type):
        with suppress(NameError, TypeError):  # msgspec reports the annotations that matter
            bases = [base for each in kind.__mro__ for base in vars(each).get("__orig_bases__", ())]
            return [*get_type_hints(kind, include_extras=True).values(), *filter(get_origin, bases)]
    return []


def bounds_of(parameter: Any) -> list[Any]:
    """Return the types that can stand in for a type parameter that has no argument."""
    if isinstance(parameter, TypeVar):
        with suppress(NameError):  # it is evaluated only if it is needed
            return [parameter.__bound__, *parameter.__constraints__, parameter.__default__]
    return []


def parameters_of(kind: Any) -> tuple[Any, ...]:
    """Return the type parameters of a generic class or alias that has no arguments."""
    found = () if get_origin(kind) else getattr(kind, "__parameters__", ())
    return found if isinstance(found, tuple) else ()  # Union has a descriptor


def with_defaults(kind: Any) -> Any:
    """Fill in the defaults of a generic type's parameters, which msgspec would take as Any."""
    parameters = () if get_origin(kind) or is_model(kind) else getattr(kind, "__type_params__", ())
    if parameters and all(each.has_default() for each in parameters):
        return kind[*(each.__default__ for each in parameters)]
    return kind


def is_alias(kind: Any) -> bool:
    return type(kind).__name__ == "TypeAliasType"  # typing_extensions has a class of its own


def _with_bounds(kinds: list[Any]) -> list[Any]:
    parameters = [parameter for each in kinds for parameter in parameters_of(each)]
    return [*kinds, *(bound for each in parameters for bound in bounds_of(each))]
