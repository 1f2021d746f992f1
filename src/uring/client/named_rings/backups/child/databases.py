"""Decides which databases a pass copies, with which means, and whether a copy is stored."""

from __future__ import annotations

import os
import sqlite3
import time
from collections.abc import Callable, Iterable
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from uring.client.named_rings.backups.child.contents import Contents
from uring.client.named_rings.backups.child.copied_database import Verdict, check
from uring.client.named_rings.backups.child.live_database import (
    KeepsChanging,
    Locked,
    copy_database,
    read_log_version,
)
from uring.client.named_rings.backups.child.mirrors import Mirror, Mirrors, UnusableMirror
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

    def copy(self, name: str, path: str, scratch: Scratch, mirror: Mirror | None) -> Copy:
        is_allowed = self._earlier.get(name, 0) >= PASSES_BEFORE_LAST_RESORT
        on_last_resort = partial(self._use, name) if is_allowed else None
        try:
            return copy_database(path, scratch, on_last_resort, mirror)
        except KeepsChanging:
            self._count(name)
            raise

    def _use(self, name: str) -> None:
        self._count(name)
        self._announce(name)

    def _count(self, name: str) -> None:
        self._failures[name] = self._earlier.get(name, 0) + 1


class _Database(NamedTuple):
    """A database that must be copied."""

    name: str
    path: str
    status: os.stat_result
    log: str
    seen_at: float
    previous: Entry | None
    """Its entry in the previous manifest, if it was a database then."""


class Databases:
    """:param previous_at: The time of the previous manifest, if there is one."""

    def __init__(
        self,
        contents: Contents,
        last_resort: LastResort,
        mirrors: Mirrors,
        previous_at: float | None,
    ) -> None:
        self.has_new_damage = False
        self._contents = contents
        self._last_resort = last_resort
        self._mirrors = mirrors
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
        entry = contents.unchanged(name, status, log)
        if entry and not (entry.checked_at and self._mirrors.needs_comparison(path)):
            return entry
        previous = contents.previous.get(name)
        if previous is not None and not previous.is_database:
            previous = None
        database = _Database(name, path, status, log, seen_at, previous)
        return self._try_mirror(database) or self._store_new_copy(database)

    def _try_mirror(self, database: _Database) -> Entry | None:
        """Only a new copy can show whether damage or an error is the database's own."""
        try:
            if database.previous is not None and database.previous.damage is not None:
                return None
            if (mirror := self._mirrors.get(database.path, database.status.st_size)) is None:
                return None
            try:
                return self._store_mirror(database, mirror)
            finally:
                mirror.end_pass()
        except (Changed, Locked):
            raise
        except (OSError, sqlite3.Error):
            self._mirrors.discard(database.path)
            return None

    def _store_mirror(self, database: _Database, mirror: Mirror) -> Entry:
        previous = database.previous
        if previous is None:  # the backup has no checked state to fall back on
            mirror.is_checked = False
        copy = self._copy(database, mirror)
        with discarding_on_error(copy.path):
            if mirror.is_checked:
                assert previous is not None
                entry = self._store(database, copy, previous.is_unchecked)
                return replace(entry, checked_at=self._checked_at(previous))
            verdict = check(copy.path, self._contents.scratch.heartbeat)
            if not verdict.is_good:
                raise UnusableMirror(verdict.detail)
            mirror.is_checked = True
            return self._store(database, copy, verdict.state == "unchecked")

    def _store_new_copy(self, database: _Database) -> Entry:
        previous = database.previous
        copy = self._copy(database, None)
        with discarding_on_error(copy.path):
            verdict = check(copy.path, self._contents.scratch.heartbeat)
            if verdict.state == "truncated" and previous is not None:
                raise OSError(f"{verdict.detail}; the backup keeps its previous copy")
            entry = self._store(database, copy, verdict.state == "unchecked")
        if verdict.is_good:
            return entry
        if self._is_plain_file(database, copy, verdict):
            return replace(entry, is_database=False)
        return replace(entry, damage=Damage(verdict.detail, self._intact_at(previous)))

    def _copy(self, database: _Database, mirror: Mirror | None) -> Copy:
        copy = self._last_resort.copy(database.name, database.path, self._contents.scratch, mirror)
        with discarding_on_error(copy.path):
            if not copy.size and not os.path.getsize(database.path):
                raise Changed("been replaced")
        return copy

    def _store(self, database: _Database, copy: Copy, is_unchecked: bool) -> Entry:
        entry = self._contents.store(copy, database.status, database.seen_at)
        return replace(entry, is_database=True, log=database.log, is_unchecked=is_unchecked)

    def _is_plain_file(self, database: _Database, copy: Copy, verdict: Verdict) -> bool:
        if verdict.state != "damaged" and database.previous is None:
            return True  # it only begins like a database, such as half of an upload
        is_independent = self._contents.group_of(database.name) == "independent"
        return is_independent and _is_upload(database.previous, copy)

    def _intact_at(self, previous: Entry | None) -> float | None:
        if previous is None:
            return None
        if previous.damage is not None:
            return previous.damage.intact_at
        self.has_new_damage = True
        return self._checked_at(previous)

    def _checked_at(self, previous: Entry) -> float | None:
        return previous.checked_at or self._previous_at


def _is_upload(previous: Entry | None, copy: Copy) -> bool:
    """Users can upload a damaged database, or replace an intact one with any other file."""
    return previous is None or copy.size % _PAGE_BYTES_MIN != 0
