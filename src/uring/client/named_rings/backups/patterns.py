"""The patterns of ``backup_exclude`` and ``backup_independent``."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from typing import Any, Literal, NamedTuple, TypeAlias

from uring.client.errors import InvalidType, InvalidValue
from uring.client.named_rings.backups.records import decode_name

Group: TypeAlias = Literal["excluded", "independent", "set"]
_CHARACTER_CLASS = re.compile(r"\[!?+.[^]]*]")


class Patterns(NamedTuple):
    exclude: tuple[str, ...] = ()
    independent: tuple[str, ...] = ()

    def group_of(self, name: str) -> Group:
        return self.group_of_path(os.fsdecode(decode_name(name)))

    def group_of_path(self, path: str) -> Group:
        if matches(path, self.exclude):
            return "excluded"
        return "independent" if matches(path, self.independent) else "set"


NO_PATTERNS = Patterns()


def parents_of(name: str) -> Iterator[str]:
    while name := name.rpartition("/")[0]:
        yield name


def matches(path: str, patterns: Iterable[str]) -> bool:
    """A pattern that matches a folder also applies to everything in it."""
    return any(fnmatchcase(it, each) for each in patterns for it in (path, *parents_of(path)))


def check_patterns(exclude: Any, independent: Any) -> Patterns:
    patterns = Patterns(
        _check_list("backup_exclude", exclude), _check_list("backup_independent", independent)
    )
    for pattern in patterns.exclude:
        if not pattern.strip("*"):
            raise InvalidValue(
                f"backup_exclude has the pattern {pattern!r}, which would empty the backup; name "
                "the files to leave out, as in '*.part'"
            )
    return patterns


def _check_list(argument: str, value: Any) -> tuple[str, ...]:
    if isinstance(value, str | bytes) or not isinstance(value, Iterable):
        raise InvalidType(f"{argument} must be a list of patterns, as in ['tmp/*'], not {value!r}")
    patterns = tuple(value)
    for pattern in patterns:
        if not isinstance(pattern, str):
            raise InvalidType(f"each pattern of {argument} must be a string, not {pattern!r}")
        if mistake := _find_mistake(pattern):
            raise InvalidValue(f"{argument} has the pattern {pattern!r}, which {mistake}")
    return patterns


def _find_mistake(pattern: str) -> str:
    """fnmatch accepts everything, and such a pattern would silently match nothing."""
    if not pattern.isprintable() or pattern != pattern.strip():
        return "has an unprintable character, or a space at one end; remove it, or use ? for it"
    if not {"", ".", ".."}.isdisjoint(pattern.split("/")):
        return "cannot match; write a path inside the vnode's folder, as in 'uploads/*'"
    if "**/" in pattern:
        return "would need a subfolder there; leave out **/, because * also matches /"
    if re.search(r", ?\*", pattern):
        return "looks like several patterns; make each one an item of the list"
    if found := re.search(r"[\[\\{]|^!", _CHARACTER_CLASS.sub("?", pattern)):
        return (
            f"uses {found[0]} in a way that fnmatch does not support; the wildcards are *, ? and "
            "[abc], and / separates folders.  To match that character itself, use ?"
        )
    return ""
