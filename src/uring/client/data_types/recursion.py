"""Refuses the recursive types on which msgspec or pydantic would crash, or never return."""

from collections import defaultdict
from collections.abc import Iterator
from functools import partial
from typing import Annotated, Any, Final, Union, get_args, get_origin

from uring.client.data_types.nested_types import (
    bounds_of,
    definition_of,
    is_alias,
    parameters_of,
    reachable,
    types_in,
)

type _Parameter = tuple[Any, Any]
"""A generic type and one of its parameters.  Several types can share one TypeVar."""


def refuse_endless_types(kind: Any) -> None:
    """Raise TypeError if ``kind`` has a part that neither msgspec nor pydantic can resolve."""
    types = reachable([kind], _parts)
    for alias in filter(is_alias, types):
        if alias in reachable([alias.__value__], _alternatives):
            raise TypeError(
                f"the alias {alias} stands for itself; remove it from its own definition, or use "
                "a dataclass with a field of its own type"
            )
    _refuse_growing_arguments(types)


def refuse_recursive_aliases(kind: Any) -> None:
    """Raise TypeError for an alias on which msgspec, unlike pydantic, would overflow its stack."""
    for alias in filter(is_alias, types_in(kind)):
        bounds = [bound for each in parameters_of(alias) for bound in bounds_of(each)]
        if alias in types_in(alias.__value__, *bounds, includes_fields=False):
            raise TypeError(
                f"the alias {alias} refers to itself, which only a class can; use a dataclass "
                "with a field of its own type, or Any for arbitrary JSON"
            )


def _parts(kind: Any) -> list[Any]:
    return [get_origin(kind), *get_args(kind), *definition_of(kind), *bounds_of(kind)]


def _alternatives(kind: Any, expanding: tuple[Any, ...] = ()) -> list[Any]:
    """Return the types that describe the same value as ``kind``, and not a part of it."""
    origin = get_origin(kind)
    if origin in (Union, Annotated, Final):
        return list(get_args(kind))
    if is_alias(origin):
        if origin in expanding:
            return [origin]
        # With ``type Maybe[T] = T | None``, Maybe[A] stands for its argument, too.
        inner = reachable([origin], partial(_alternatives, expanding=(*expanding, origin)))
        return [origin, *(argument for it, argument in _arguments(kind) if it in inner)]
    return [] if isinstance(kind, type) else [*definition_of(kind), *bounds_of(kind)]


def _refuse_growing_arguments(types: list[Any]) -> None:
    """Refuse a ``Tree[T]`` with a field ``Tree[list[T]]``, which has infinitely many variants."""
    passed_to: defaultdict[_Parameter, list[_Parameter]] = defaultdict(list)
    growing = []
    for generic in types:
        for source, target, grows in _passed_parameters(generic):
            passed_to[source].append(target)
            if grows:
                growing.append((source, target))
    for source, target in growing:
        if source in reachable([target], passed_to.__getitem__):
            generic, parameter = source
            raise TypeError(
                f"{generic.__name__} refers to itself with an argument that grows at each level; "
                f"pass {parameter} on unchanged"
            )


def _passed_parameters(generic: Any) -> Iterator[tuple[_Parameter, _Parameter, bool]]:
    """Yield where ``generic`` passes each of its parameters, and whether it wraps it for that."""
    for own in parameters_of(generic):
        for use in reachable(definition_of(generic), get_args):
            for parameter, argument in _arguments(use):
                if own in reachable([argument], get_args):
                    # A union absorbs its duplicates, so T | None does not grow.
                    members = get_args(argument) if get_origin(argument) is Union else [argument]
                    grows = any(own in reachable(get_args(each), get_args) for each in members)
                    yield (generic, own), (get_origin(use), parameter), grows


def _arguments(kind: Any) -> Iterator[tuple[Any, Any]]:
    """Pair the arguments of a subscripted type with their parameters."""
    return zip(parameters_of(get_origin(kind)), get_args(kind), strict=False)
