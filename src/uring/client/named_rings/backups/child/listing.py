"""Divides one group of a vnode's files into SQLite databases and other files."""

from __future__ import annotations

import os
import stat
import sys
import time
from collections.abc import Callable, Mapping
from contextlib import suppress

from uring.client.named_rings.backups.child.scratch import Heartbeat, open_live
from uring.client.named_rings.backups.patterns import Group
from uring.client.named_rings.backups.records import Entry, encode_name
from uring.client.named_rings.folders.snapshot import find_change, version_of
from uring.client.named_rings.folders.tree import SQLITE_HEADER, database_of

_WAL_INDEX_HEADER = (3_007_000).to_bytes(4, sys.byteorder)
_GONE = (FileNotFoundError, NotADirectoryError)


def status_text(status: os.stat_result) -> str:
    # 0.13.0 uses spaces.  Its copies are unchecked, and can lack their log, so none may be reused.
    return ":".join(map(str, version_of(status)))


class Listing:
    """The entries of ``known`` spare the opening of the files that have not changed since."""

    def __init__(
        self,
        folder: str,
        known: Mapping[str, Entry],
        group: Group,
        group_of: Callable[[str], Group],
        heartbeat: Heartbeat,
    ) -> None:
        self.time = time.time()
        self.databases: set[str] = set()
        self.files: dict[str, os.stat_result] = {}
        """The other regular files, without sidecars."""
        self.folders: dict[str, os.stat_result] = {}
        self.unsupported: list[str] = []
        self.unreadable: dict[str, OSError] = {}
        """The names whose status or content cannot be listed."""
        self._known = known
        self._group = group
        self._group_of = group_of
        self._heartbeat = heartbeat
        self._pending: list[tuple[str, str]] = []
        with suppress(FileNotFoundError):
            self._add_content("", folder)
        while self._pending:
            name, path = self._pending.pop()
            try:
                with suppress(*_GONE):
                    self._add(name, path)
            except OSError as error:
                self.unreadable[name] = error

    def find_change(self, later: Listing) -> tuple[str, str] | None:
        """Return one of the other files, and what has happened to it since this listing."""
        return find_change(self.files, later.files)

    def _add_content(self, prefix: str, folder: str) -> None:
        with os.scandir(folder) as entries:
            for entry in sorted(entries, key=lambda each: each.name, reverse=True):
                name = prefix + encode_name(entry.name)
                group = self._group_of(name)
                # A folder of the set can contain independent files.
                if group == self._group or (group == "set" and entry.is_dir(follow_symlinks=False)):
                    self._pending.append((name, entry.path))

    def _add(self, name: str, path: str) -> None:
        self._heartbeat()
        status = os.lstat(path)
        if stat.S_ISDIR(status.st_mode):
            if self._group_of(name) == self._group:
                self.folders[name] = status
            self._add_content(f"{name}/", path)
        elif not stat.S_ISREG(status.st_mode):
            self.unsupported.append(name)
        elif self._is_sidecar(name, path):
            pass
        elif self._is_database(name, path, status):
            self.databases.add(name)
        else:
            self.files[name] = status

    def _is_sidecar(self, name: str, path: str) -> bool:
        database = database_of(name)
        if not database:
            return False
        if database in self.databases or self._group_of(database) == "excluded":
            return True
        if database in self.files:
            return False
        database_path = path.rpartition("-")[0]
        try:  # it may belong to the other group
            return self._is_database(database, database_path, os.lstat(database_path))
        except FileNotFoundError:
            # After a crash, a log and its index outlast a program that deletes only the database.
            return _read_start(f"{database_path}-shm").startswith(_WAL_INDEX_HEADER)

    def _is_database(self, name: str, path: str, status: os.stat_result) -> bool:
        known = self._known.get(name)
        if known is not None and known.status == status_text(status):
            return known.is_database
        if not status.st_size or not stat.S_ISREG(status.st_mode):
            return False
        # One that has lost its header, or cannot be read, must not hold up the set.
        return (known is not None and known.is_database) or _read_start(path) == SQLITE_HEADER


def _read_start(path: str) -> bytes:
    with suppress(OSError), open_live(path) as file:  # the copy reports the error
        return os.pread(file.fileno(), len(SQLITE_HEADER), 0)
    return b""
