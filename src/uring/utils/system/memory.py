"""Finds how much memory Linux can use for this process's page cache."""

import re
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

_LIMITS = "memory.max", "memory.high", "memory.limit_in_bytes"
"""Version 2 of cgroups has the first two files, and version 1 the last."""


class PageCache(NamedTuple):
    size: int
    """The bytes that it can take, or -1 if that is unknown."""
    limit: int = 0
    """The memory limit of the cgroup that restricts it, or 0 if the machine's memory does."""


def page_cache(proc: Path = Path("/proc")) -> PageCache:
    found = []
    with suppress(OSError, ValueError):
        found.append(PageCache(1024 * _number(proc / "meminfo", "MemAvailable:")))
        for group in _groups(proc):
            found += _limits(group)
    return min(found, default=PageCache(-1))


def _limits(group: Path) -> Iterator[PageCache]:
    for name in _LIMITS:
        with suppress(OSError, ValueError):  # no limit is "max", or a missing file
            limit = int((group / name).read_text("ascii"))
            # The limit also covers what the group's processes have allocated.
            yield PageCache(max(0, limit - _number(group / "memory.stat", "anon|total_rss")), limit)


def _groups(proc: Path) -> Iterator[Path]:
    """Yield the folders of the process's memory cgroup and of its visible ancestors."""
    paths = {}
    for line in _lines(proc / "self/cgroup"):
        _, controllers, path = line.split(":", 2)
        paths.update(dict.fromkeys(controllers.split(","), Path(path)))
    for line in _lines(proc / "self/mountinfo"):
        _, _, _, root, mount_point, *_, kind, _, options = line.split(" ")
        if kind == "cgroup2":
            own = paths.get("")
        elif kind == "cgroup" and "memory" in options.split(","):
            own = paths.get("memory")
        else:
            continue
        # A container mounts only its own part of the hierarchy.
        if own is not None and own.is_relative_to(root):
            relative = own.relative_to(root)
            yield from (Path(mount_point, each) for each in (relative, *relative.parents))


def _lines(path: Path) -> list[str]:
    return path.read_text("utf-8", "surrogateescape").splitlines()


def _number(path: Path, name: str) -> int:
    if found := re.search(rf"^(?:{name}) +(\d+)", path.read_text("ascii"), re.MULTILINE):
        return int(found[1])
    raise ValueError(f"{path} has no {name}")
