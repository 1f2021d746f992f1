"""Checks the backup's arguments of ``FolderStorage``.

Every ``FolderStorage`` imports this, so it imports neither the format nor a store.
"""

import os
import re
from collections.abc import Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any, Literal, NamedTuple

from uring.client.errors import InvalidType, InvalidValue
from uring.client.ring_files.backups.shared.location import is_bucket, locate
from uring.core.recipes.argument_checks import check_seconds

# -- backup_exclude and backup_independent ---------------------------------------------------------

type Group = Literal["excluded", "independent", "set"]
_CHARACTER_CLASS = re.compile(r"\[!?+.[^]]*]")


class Patterns(NamedTuple):
    exclude: tuple[str, ...] = ()
    independent: tuple[str, ...] = ()

    def group_of(self, path: str) -> Group:
        if matches(path, self.exclude):
            return "excluded"
        return "independent" if matches(path, self.independent) else "set"


NO_PATTERNS = Patterns()


def parents_of(name: str) -> Iterator[str]:
    while name := name.rpartition("/")[0]:
        yield name


def matches(path: str, patterns: Iterable[str]) -> bool:
    """Return whether any pattern matches the path, or one of the folders that contain it."""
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
    """Return why a pattern would silently match nothing, or "".  fnmatch accepts anything."""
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


# -- the other arguments ---------------------------------------------------------------------------

INTERVAL_SECONDS = 10
BUCKET_INTERVAL_SECONDS = 60
"""The default ``backup_interval`` for a bucket.  It is longer, as each request costs money."""
INTERVAL_SECONDS_MIN = 0.1
INTERVAL_SECONDS_MAX = 7 * 86_400
KEEP_SECONDS_MAX = 100 * 365 * 86_400
MIRRORS_NAME = "backup-mirrors"
"""The folder in a worker's directory where its backup keeps copies of large, busy databases."""


class BackupOptions(NamedTuple):
    root: str
    location: str
    interval: float
    keep: float | None
    patterns: Patterns = Patterns()


def check_backup_options(
    root: str, backup: Any, interval: Any, keep: Any, patterns: Patterns
) -> BackupOptions | None:
    """Validate ``FolderStorage``'s backup arguments.  Return None if it has no backup."""
    # Do not touch the backup here: its mount could hang the start.
    if interval is not None:
        interval = check_seconds(
            "backup_interval", interval, INTERVAL_SECONDS_MIN, INTERVAL_SECONDS_MAX
        )
    if keep is not None:
        keep = check_seconds("backup_keep", keep, 0, KEEP_SECONDS_MAX)
    if backup is None:
        return None
    if not isinstance(backup, str | os.PathLike):
        raise InvalidType(f"backup must be a string, a path or None, not {type(backup).__name__}")
    location = locate(os.fsdecode(backup))
    if overlap(root, location):
        raise InvalidValue(
            f"the backup {location} and the storage's root {root} must not contain each other; put "
            "the backup on another disk"
        )
    default = BUCKET_INTERVAL_SECONDS if is_bucket(location) else INTERVAL_SECONDS
    return BackupOptions(root, location, interval or default, keep, patterns)


def overlap(one: str, other: str) -> bool:
    return Path(one).is_relative_to(other) or Path(other).is_relative_to(one)
