"""Decides which databases a pass copies, with which means, and whether a copy is stored."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Iterable
from functools import partial

from msgspec.structs import replace

from uring.client.named_rings.backups.child.contents import Contents
from uring.client.named_rings.backups.child.copied_database import check
from uring.client.named_rings.backups.child.live_database import (
    KeepsChanging,
    copy_database,
    read_log_version,
)
from uring.client.named_rings.backups.child.scratch import (
    Changed,
    Copy,
    Scratch,
    discarding_on_error,
)
from uring.client.named_rings.backups.records import Damage, Entry

PASSES_BEFORE_LAST_RESORT = 2
_PAGE_BYTES_MIN = 512


class LastResort:
    """Counts the consecutive passes in which each database of a vnode has not held still."""

    def __init__(self, announce: Callable[[str], None]) -> None:
        self._announce = announce
        self._earlier: dict[str, int] = {}
        self._failures: dict[str, int] = {}

    def begin_pass(self) -> None:
        self._earlier = self._failures
        self._failures = {}

    def copy(self, name: str, path: str, scratch: Scratch) -> Copy:
        is_allowed = self._earlier.get(name, 0) >= PASSES_BEFORE_LAST_RESORT
        try:
            return copy_database(path, scratch, partial(self._use, name) if is_allowed else None)
        except KeepsChanging:
            self._count(name)
            raise

    def _use(self, name: str) -> None:
        self._count(name)
        self._announce(name)

    def _count(self, name: str) -> None:
        self._failures[name] = self._earlier.get(name, 0) + 1


class Databases:
    """:param previous_at: The time of the previous manifest, if there is one."""

    def __init__(
        self, contents: Contents, last_resort: LastResort, previous_at: float | None
    ) -> None:
        self.has_new_damage = False
        self._contents = contents
        self._last_resort = last_resort
        self._previous_at = previous_at
        self._names: set[str] = set()
        last_resort.begin_pass()

    def capture(self, names: Iterable[str]) -> None:
        """Copy the databases that this pass has not tried yet."""
        for name in sorted(set(names) - self._names):
            self._names.add(name)
            with self._contents.isolating(name):
                self._contents.entries[name] = self._entry_of(name)

    def _entry_of(self, name: str) -> Entry:
        contents = self._contents
        path = contents.path_of(name)
        contents.scratch.heartbeat()
        seen_at = time.time()
        # In the other order, a checkpoint could move commits to the file unnoticed.
        log = read_log_version(path)
        status = os.lstat(path)
        if entry := contents.unchanged(name, status, log):
            return entry
        previous = contents.previous.get(name)
        if previous is not None and not previous.is_database:
            previous = None
        copy = self._last_resort.copy(name, path, contents.scratch)
        with discarding_on_error(copy.path):
            if not copy.size and not os.path.getsize(path):
                raise Changed("been replaced")
            verdict = check(copy.path, contents.scratch.heartbeat)
            if verdict.state == "truncated" and previous is not None:
                raise OSError(f"{verdict.detail}; the backup keeps its previous copy")
            entry = replace(contents.store(copy, status, seen_at), log=log)
        if verdict.state in ("intact", "unchecked"):
            return replace(entry, is_database=True, is_unchecked=verdict.state == "unchecked")
        if verdict.state != "damaged" and previous is None:
            return entry  # a file that only begins like a database, such as half of an upload
        if contents.group_of(name) == "independent" and _is_upload(previous, copy):
            return entry
        damage = Damage(verdict.detail, self._intact_at(previous))
        return replace(entry, is_database=True, damage=damage)

    def _intact_at(self, previous: Entry | None) -> float | None:
        if previous is None:
            return None
        if previous.damage is not None:
            return previous.damage.intact_at
        self.has_new_damage = True
        return self._previous_at


def _is_upload(previous: Entry | None, copy: Copy) -> bool:
    """Users can upload a damaged database, or replace an intact one with any other file."""
    return previous is None or copy.size % _PAGE_BYTES_MIN != 0
