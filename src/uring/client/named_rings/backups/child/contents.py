"""The entries that a pass collects for its manifest."""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import cache

from uring.client.named_rings.backups.child.draft import Draft
from uring.client.named_rings.backups.child.listing import Listing, status_text
from uring.client.named_rings.backups.child.scratch import Changed, Copy, Scratch
from uring.client.named_rings.backups.patterns import Group, Patterns, parents_of
from uring.client.named_rings.backups.records import Entry, decode_name
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.tree import database_of

SETTLED_SECONDS = 1.1
"""Two changes within this time can get the same timestamp."""
MAPPED = "the worker has mapped it for writing"


class Contents:
    def __init__(
        self,
        folder: str,
        previous: Mapping[str, Entry],
        patterns: Patterns,
        draft: Draft,
        scratch: Scratch,
    ) -> None:
        self.scratch = scratch
        self.group_of = cache(patterns.group_of)
        self.previous = {
            name: entry for name, entry in previous.items() if self.group_of(name) != "excluded"
        }
        self.entries: dict[str, Entry] = {}
        self.stale: dict[str, str] = {}
        self.kept: dict[str, Entry] = {}
        """The earlier entries that stay, unless the name has a new one."""
        self._folder = folder
        self._draft = draft

    def list(self, group: Group) -> Listing:
        return Listing(self._folder, self.previous, group, self.group_of, self.scratch.heartbeat)

    def path_of(self, name: str) -> str:
        return os.path.join(self._folder, os.fsdecode(decode_name(name)))

    def unchanged(self, name: str, status: os.stat_result, log: str = "") -> Entry | None:
        entry = self.entries.get(name) or self.previous.get(name)
        if entry is None or (entry.status, entry.log) != (status_text(status), log):
            return None
        return entry if self._draft.has_chunks(entry) else None

    def store(self, copy: Copy, status: os.stat_result, seen_at: float) -> Entry:
        is_settled = status.st_ctime < seen_at - SETTLED_SECONDS
        return Entry(
            status.st_mode,
            copy.size,
            status.st_mtime_ns,
            self._draft.store(copy),
            status=status_text(status) if is_settled else "",
        )

    def add_folders(self, listing: Listing) -> None:
        for name, status in listing.folders.items():
            self.entries[name] = Entry(status.st_mode)

    def add_faults(self, listing: Listing) -> None:
        for name in listing.unsupported:
            self.stale[name] = "it is a symbolic link or a special file; remove it"
        for name, error in listing.unreadable.items():
            self.stale[name] = describe(error)
        for name, entry in self.previous.items() if listing.unreadable else ():
            if not listing.unreadable.keys().isdisjoint((name, *parents_of(name))):
                self.kept[name] = entry

    @contextmanager
    def isolating(self, name: str) -> Iterator[None]:
        """Let any failure make only this file stale, unless the backup's folder is at fault."""
        try:
            yield
        except BackupError:
            raise
        except Exception as error:
            self.stale[name] = describe(error)
            if name in self.previous:
                self.kept[name] = self.previous[name]

    def finish(self) -> dict[str, Entry]:
        """Add the kept entries, unless a file has since replaced a folder, or vice versa."""
        entries = self.entries
        files = {name for name, entry in entries.items() if not entry.is_folder}
        folders = {parent for name in entries for parent in parents_of(name)}
        for name, entry in sorted(self.kept.items()):
            is_free = name not in entries and (entry.is_folder or name not in folders)
            if is_free and files.isdisjoint(parents_of(name)):
                entries[name] = entry
                if not entry.is_folder:
                    files.add(name)
        for name in files:
            # A journal that was stored before its database had a header would undo that database.
            database = entries.get(database_of(name) or "")
            if name in folders or (database is not None and database.is_database):
                del entries[name]
        return entries


def describe(error: Exception) -> str:
    if isinstance(error, FileNotFoundError):
        return str(Changed("vanished"))
    text = getattr(error, "strerror", None) or str(error) or repr(error)
    return text.encode(errors="replace").decode()
