"""Divides the content of a vnode's folder into SQLite databases and other files."""

from __future__ import annotations

import os
import stat
import sys
import time
from collections.abc import Mapping
from contextlib import suppress

from uring.client.named_rings.backups.records import Entry, encode_name
from uring.client.named_rings.folders.snapshot import find_change, version_of
from uring.client.named_rings.folders.tree import SQLITE_HEADER, SQLITE_SUFFIXES, walk_all

_WAL_INDEX_HEADER = (3_007_000).to_bytes(4, sys.byteorder)


def status_text(status: os.stat_result) -> str:
    return " ".join(map(str, version_of(status)))


def database_of(name: str) -> str | None:
    """Return the database of which ``name`` would be a sidecar file."""
    return name.rpartition("-")[0] if name.endswith(SQLITE_SUFFIXES) else None


class Listing:
    """The entries of ``known`` spare the opening of the files that have not changed since."""

    def __init__(self, folder: str, known: Mapping[str, Entry]) -> None:
        self.time = time.time()
        self.databases: set[str] = set()
        self.others: dict[str, os.stat_result] = {}
        """The other regular files, without sidecars, and the subfolders."""
        self.unsupported: list[str] = []
        found = {
            encode_name(path[len(folder) + 1 :]): (path, status)
            for path, status in walk_all(folder)
            if path != folder
        }
        for name in sorted(found):  # a database precedes its sidecars
            path, status = found[name]
            if stat.S_ISDIR(status.st_mode):
                self.others[name] = status
            elif not stat.S_ISREG(status.st_mode):
                self.unsupported.append(name)
            elif self._is_sidecar(name, found):
                continue
            elif _is_database(path, status, known.get(name)):
                self.databases.add(name)
            else:
                self.others[name] = status

    def _is_sidecar(self, name: str, found: Mapping[str, tuple[str, os.stat_result]]) -> bool:
        database = database_of(name)
        if database is None or database in found:
            return database in self.databases
        # A read-only connection, such as the backup's, leaves a log and its index behind.  They
        # outlast a program that deletes only the database.
        index = found.get(f"{database}-shm")
        return index is not None and _begins_with(*index, _WAL_INDEX_HEADER)

    def find_change(self, later: Listing) -> tuple[str, str] | None:
        """Return one of the other files, and what has happened to it since this listing."""
        return find_change(self.others, later.others, _version)


def _version(status: os.stat_result) -> tuple[int, ...]:
    # A folder's timestamps change with each journal of a database in it.
    return (status.st_ino,) if stat.S_ISDIR(status.st_mode) else version_of(status)


def _is_database(path: str, status: os.stat_result, known: Entry | None) -> bool:
    if known is not None and known.status == status_text(status):
        return known.is_database
    return _begins_with(path, status, SQLITE_HEADER)


def _begins_with(path: str, status: os.stat_result, header: bytes) -> bool:
    if stat.S_ISREG(status.st_mode):  # opening a named pipe would block
        with suppress(OSError), open(path, "rb", buffering=0) as file:  # the copy reports the error
            return file.read(len(header)) == header
    return False
