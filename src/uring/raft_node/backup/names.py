"""The file names of periodic backups."""

import calendar
import re
import shlex
import time
from collections.abc import Iterable
from pathlib import Path

from attrs import field, frozen

_STAMP = "%Y%m%dT%H%M%SZ"
_NAME = re.compile(r"uring-(\w+)-node(\d+)-(\d{8}T\d{6}Z)-(\d+)\.backup")


@frozen(order=True)
class Kept:
    """A complete backup file.  Backups sort by log index, since timestamps may be wrong."""

    index: int
    taken: float
    """When the backup was taken, as a Unix timestamp."""
    name: str = field(order=False)
    bytes: int = field(default=0, order=False)


def name_prefix(cluster: str, node: int) -> str:
    return f"uring-{cluster[:8]}-node{node}-"


def format_name(cluster: str, node: int, taken: float, index: int) -> str:
    stamp = time.strftime(_STAMP, time.gmtime(taken))
    return f"{name_prefix(cluster, node)}{stamp}-{index}.backup"


def shell_patterns(backups: Iterable[Path]) -> list[str]:
    """Return patterns for ``backups``, and for all others that their nodes write."""
    patterns = set()
    for each in backups:
        parsed = parse_name(each.name)
        patterns.add(f"{name_prefix(*parsed[:2])}*.backup" if parsed else shlex.quote(each.name))
    return sorted(patterns)


def parse_name(name: str) -> tuple[str, int, Kept] | None:
    """Return the short cluster ID, the node and the backup, or None for any other file."""
    if (match := _NAME.fullmatch(name)) is None:
        return None
    cluster, node, stamp, index = match.groups()
    try:
        taken = calendar.timegm(time.strptime(stamp, _STAMP))
    except ValueError:
        return None
    return cluster, int(node), Kept(int(index), float(taken), name)
