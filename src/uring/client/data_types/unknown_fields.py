"""Ignores unknown fields even if a class forbids them, because newer code may have added them."""

import re
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from copy import deepcopy
from typing import Any

import msgspec

type _Field = tuple[dict[str, Any], str]
"""A JSON object, and one of its keys."""

_PYDANTIC_ERRORS = ("extra_forbidden", "unexpected_keyword_argument")
_MSGSPEC_ERROR = re.compile(r"Object contains unknown field `(.*?)`(?: - at `\$(.*)`)?")
_MSGSPEC_STEP = re.compile(r"\.([^.\[]+)|\[(\d+)\]|\[\.\.\.\]")


def ignoring_unknown_fields(load: Callable[[Any], Any], plain: Any) -> Any:
    """Return ``load(plain)``, leaving out each field that ``load`` rejects as unknown."""
    while True:
        try:
            return load(plain)
        except (ValueError, msgspec.ValidationError) as error:
            plain = deepcopy(plain)
            fields = _rejected_fields(error, plain)
            if not fields:
                raise
        for parent, name in fields:
            parent.pop(name, None)


def _rejected_fields(error: Any, plain: Any) -> list[_Field]:
    if isinstance(error, msgspec.ValidationError):
        match = _MSGSPEC_ERROR.fullmatch(str(error))
        if match is None:
            return []
        objects = _follow_msgspec_path(plain, _MSGSPEC_STEP.findall(match[2] or ""))
        return [(each, match[1]) for each in objects if match[1] in each]
    details = error.errors() if hasattr(error, "error_count") else []
    fields = [
        field
        for each in details
        if each["type"] in _PYDANTIC_ERRORS
        and (field := _follow_pydantic_path(plain, each["loc"], each["input"]))
    ]
    # In a union, each member rejects the fields of the others.  Start with the fields that most
    # members reject, so that the right member keeps its own.
    counts = Counter((id(parent), name) for parent, name in fields)
    most = max(counts.values(), default=0)
    return [(parent, name) for parent, name in fields if counts[id(parent), name] == most]


def _follow_msgspec_path(plain: Any, steps: Sequence[tuple[str, str]]) -> Iterator[dict[str, Any]]:
    """Yield the objects at a path such as ``.steps[0][...]``, in which ``[...]`` is any key."""
    if not steps:
        yield from [plain] if isinstance(plain, dict) else []
        return
    name, index = steps[0]
    if isinstance(plain, dict):
        children = [plain.get(name)] if name else list(plain.values())
    else:
        children = plain[int(index) : int(index) + 1] if index and isinstance(plain, list) else []
    for child in children:
        yield from _follow_msgspec_path(child, steps[1:])


def _follow_pydantic_path(plain: Any, path: Sequence[Any], value: Any) -> _Field | None:
    """Return the field at ``path`` that holds ``value``.

    Besides keys and indexes, the path has the labels of union members, which are skipped.
    """
    if not path or not isinstance(plain, dict | list):
        return None
    step, *rest = path
    if step in (plain if isinstance(plain, dict) else range(len(plain))):
        if isinstance(plain, dict) and not rest and plain[step] == value:
            return plain, step
        if field := _follow_pydantic_path(plain[step], rest, value):
            return field
    return _follow_pydantic_path(plain, rest, value)
