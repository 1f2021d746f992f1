"""Copies the files of ``backup_independent``, so that no database refers to a missing one."""

from __future__ import annotations

import os
import time
from collections.abc import Collection
from contextlib import suppress

from msgspec.structs import replace

from uring.client.named_rings.backups.child.contents import MAPPED, Contents
from uring.client.named_rings.backups.child.scratch import Changed, discarding_on_error
from uring.client.named_rings.folders.snapshot import version_of, wait_for_next_tick

ATTEMPTS = 5


class IndependentFiles:
    def __init__(self, contents: Contents, mapped: Collection[str]) -> None:
        self._contents = contents
        self._mapped = mapped

    def capture_early(self) -> set[str]:
        """Save the files that could be deleted after a database's copy.  Return the databases."""
        listing = self._contents.list("independent")
        for name, status in listing.files.items():
            with suppress(OSError):  # the second listing decides
                self._capture_file(name, status, attempts=1)
        return listing.databases

    def capture(self) -> set[str]:
        """Call it after copying the databases.  Return the databases among these files."""
        contents = self._contents
        listing = contents.list("independent")
        contents.add_folders(listing)
        contents.add_faults(listing)
        for name, status in listing.files.items():
            with contents.isolating(name), suppress(FileNotFoundError):
                self._capture_file(name, status, ATTEMPTS)
        return listing.databases

    def keep_vanished(self, has_stale_database: bool) -> None:
        """Keep a deleted file for one more pass, or while an older database may refer to it."""
        contents = self._contents
        for name in contents.previous.keys() - contents.entries.keys() - contents.kept.keys():
            entry = contents.previous[name]
            is_needed = has_stale_database or not entry.is_deleted
            if is_needed and not entry.is_folder and contents.group_of(name) == "independent":
                contents.kept[name] = replace(entry, is_deleted=True, status="")

    def _capture_file(self, name: str, listed: os.stat_result, attempts: int) -> None:
        contents = self._contents
        if name in self._mapped:
            raise OSError(MAPPED)
        if entry := contents.unchanged(name, listed):
            contents.entries[name] = entry
            return None
        for _ in range(attempts):
            with suppress(Changed):
                return self._copy(name)
        raise OSError(
            f"{Changed()}; write a file of backup_independent under a name that backup_exclude "
            "lists, and then rename it"
        )

    def _copy(self, name: str) -> None:
        contents = self._contents
        path = contents.path_of(name)
        seen_at = time.time()
        status = os.lstat(path)
        wait_for_next_tick([status])
        copy = contents.scratch.copy_file(path)
        with discarding_on_error(copy.path):
            if version_of(os.lstat(path)) != version_of(status):
                raise Changed
        contents.entries[name] = contents.store(copy, status, seen_at)
