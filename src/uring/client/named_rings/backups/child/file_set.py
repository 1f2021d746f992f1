"""Copies the files that belong together: all that are neither databases nor independent."""

from __future__ import annotations

import os
from collections.abc import Collection
from itertools import islice
from typing import NamedTuple

from uring.client.named_rings.backups.child.contents import MAPPED, Contents, describe
from uring.client.named_rings.backups.child.listing import Listing, status_text
from uring.client.named_rings.backups.child.scratch import Changed, Copy
from uring.client.named_rings.folders.snapshot import wait_for_next_tick

ATTEMPTS = 5
_NAMED_MAX = 100
_ADVICE = (
    "list temporary files in backup_exclude, and files that need no others, such as uploads, in "
    "backup_independent"
)


class _Failure(NamedTuple):
    """The files cannot be copied together, because of the file ``name``."""

    name: str
    reason: str


class FileSet:
    def __init__(self, contents: Contents, mapped: Collection[str]) -> None:
        self._contents = contents
        self._mapped = mapped
        self._copies: dict[tuple[str, str], Copy] = {}
        """The copies by name and status.  A retry makes only those that it lacks."""

    def capture(self) -> set[str]:
        """Store the whole set, or keep the previous one.  Return the databases beside it."""
        contents = self._contents
        for _ in range(ATTEMPTS):
            before = contents.list("set")
            failure = self._copy(before)
            after = contents.list("set")
            if change := before.find_change(after):
                failure = _Failure(change[0], f"{Changed(change[1])}; {_ADVICE}")
            else:
                break
        if failure is None:
            # A folder that has left during the first listing only looks empty there.
            for name in before.folders.keys() - after.folders.keys():
                del before.folders[name]
            self._store(before)
        else:
            self._keep(after, failure)
        contents.add_faults(after)
        for copy in self._copies.values():
            os.unlink(copy.path)
        # One listing can miss a database that is being renamed.
        return before.databases | after.databases

    def _changed_files(self, listing: Listing) -> dict[str, os.stat_result]:
        return {
            name: status
            for name, status in listing.files.items()
            if self._contents.unchanged(name, status) is None
        }

    def _copy(self, listing: Listing) -> _Failure | None:
        contents = self._contents
        for name, cause in listing.unreadable.items():
            return _Failure(name, describe(cause))
        for name in self._mapped:
            if name in listing.files:
                return _Failure(name, f"{MAPPED}; {_ADVICE}")
        changed = self._changed_files(listing)
        wanted = {(name, status_text(status)) for name, status in changed.items()}
        for outdated in self._copies.keys() - wanted:
            os.unlink(self._copies.pop(outdated).path)
        wait_for_next_tick(changed.values())
        for name, status in sorted(wanted - self._copies.keys()):
            try:
                self._copies[name, status] = contents.scratch.copy_file(contents.path_of(name))
            except OSError as error:
                return _Failure(name, describe(error))
        return None

    def _store(self, listing: Listing) -> None:
        contents = self._contents
        contents.add_folders(listing)
        for name, status in listing.files.items():
            if copy := self._copies.pop((name, status_text(status)), None):
                contents.entries[name] = contents.store(copy, status, listing.time)
            else:
                contents.entries[name] = contents.previous[name]

    def _keep(self, listing: Listing, failure: _Failure) -> None:
        contents = self._contents
        stale = contents.stale
        stale[failure.name] = failure.reason
        for name in islice(self._changed_files(listing), _NAMED_MAX):
            stale.setdefault(name, f"it can be copied only together with {failure.name}")
        for name, entry in contents.previous.items():
            is_member = not entry.is_database and contents.group_of(name) == "set"
            if is_member or name in listing.files:
                contents.kept[name] = entry
