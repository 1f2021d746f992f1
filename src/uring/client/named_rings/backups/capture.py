"""Copies whatever has changed in a vnode's folder, and describes all of it in a manifest."""

from __future__ import annotations

import os
import sqlite3
import stat
import time
from collections.abc import Iterator
from itertools import islice
from typing import NamedTuple

from msgspec.structs import replace

from uring.client.named_rings.backups.draft import Draft
from uring.client.named_rings.backups.listing import Listing, database_of, status_text
from uring.client.named_rings.backups.live_files import (
    Changed,
    Copy,
    Scratch,
    is_malformed,
    read_log_version,
)
from uring.client.named_rings.backups.messages import Stage
from uring.client.named_rings.backups.records import Entry, Manifest, decode_name
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.snapshot import wait_for_next_tick
from uring.client.named_rings.folders.tree import has_folder, shown

ATTEMPTS = 5
"""How often a pass tries to copy the files that are not databases."""
SETTLED_SECONDS = 1.1
"""Two changes within this time can get the same timestamp."""
_NAMED_MAX = 100
_TENURE_GAP_SECONDS = 0.002
"""Lets a ``--before`` in milliseconds separate two tenures, whatever their workers' clocks say."""


class _SetFailure(NamedTuple):
    """The other files cannot be copied together, because of the file ``name``."""

    name: str
    reason: str


class Capture:
    """One pass.  Each database is copied by itself, but the other files only as one set."""

    def __init__(self, folder: str, request: Stage, draft: Draft, scratch: Scratch) -> None:
        previous = draft.previous
        self._folder = folder
        self._request = request
        self._draft = draft
        self._scratch = scratch
        self._is_same_tenure = False
        self._previous: dict[str, Entry] = {}
        if previous is not None and _continues(previous, request):
            self._is_same_tenure = True
            self._previous = previous.entries
        elif previous is not None:  # the status of another tenure's file proves nothing
            self._previous = {name: replace(it, status="") for name, it in previous.entries.items()}
        self._entries: dict[str, Entry] = {}
        self._stale: dict[str, str] = {}
        self._kept: set[str] = set()
        """The names that keep their previous entries, if they have any."""
        self._copies: dict[tuple[str, str], Copy] = {}
        """The copies of the set's files, by name and status.  A retry makes only those it lacks."""

    def run(self) -> Manifest:
        self._check_folder()
        before, after = self._capture_set()
        for name in after.unsupported:
            self._stale[name] = "it is a symbolic link or a special file; remove it"
        # One listing can miss a database that is being renamed.
        for name in sorted(before.databases | after.databases):
            self._capture_database(name)
        self._keep_previous_entries()
        return self._manifest()

    def _check_folder(self) -> None:
        """Nothing deletes the folder of a served vnode, except the loss of the worker's data."""
        if not has_folder(self._folder) and self._is_same_tenure and self._previous:
            raise BackupError(
                f"its folder {shown(self._folder)} has vanished; restore it, or if you have "
                "deleted it on purpose, create an empty one"
            )

    def _path_of(self, name: str) -> str:
        return os.path.join(self._folder, os.fsdecode(decode_name(name)))

    def _unchanged(self, name: str, status: os.stat_result, log: str = "") -> Entry | None:
        entry = self._previous.get(name)
        if entry is None or (entry.status, entry.log) != (status_text(status), log):
            return None
        return entry if self._draft.has_chunks(entry) else None

    def _store(self, copy: Copy, status: os.stat_result, seen_at: float) -> Entry:
        is_settled = status.st_ctime < seen_at - SETTLED_SECONDS
        return Entry(
            status.st_mode,
            copy.size,
            status.st_mtime_ns,
            self._draft.store(copy),
            status=status_text(status) if is_settled else "",
        )

    # -- databases ---------------------------------------------------------------------------------

    def _capture_database(self, name: str) -> None:
        path = self._path_of(name)
        seen_at = time.time()
        try:
            status = os.stat(path)
            log = read_log_version(path)
            if entry := self._unchanged(name, status, log):
                self._entries[name] = entry
                return
            copy, is_database = self._copy_database(name, path)
        except (OSError, sqlite3.Error) as error:
            self._stale[name] = _describe(error)
            self._kept.add(name)
            return
        entry = self._store(copy, status, seen_at)
        self._entries[name] = replace(entry, is_database=is_database, log=log)

    def _copy_database(self, name: str, path: str) -> tuple[Copy, bool]:
        try:
            return self._scratch.copy_database(path), True
        except sqlite3.Error as error:
            previous = self._previous.get(name)
            # A file such as a truncated upload is stored as it is, but never over a good copy.
            if not is_malformed(error) or (previous is not None and previous.is_database):
                raise
        return self._scratch.copy_unchanging_file(path), False

    # -- the other files ---------------------------------------------------------------------------

    def _capture_set(self) -> tuple[Listing, Listing]:
        """Return the listings from before and after the last attempt."""
        for _ in range(ATTEMPTS):
            before = Listing(self._folder, self._previous)
            failure = self._copy_set(before)
            after = Listing(self._folder, self._previous)
            if change := before.find_change(after):
                failure = _SetFailure(change[0], str(Changed(change[1])))
            else:
                break
        if failure is None:
            self._store_set(before)
        else:
            self._keep_set(after, failure)
        for copy in self._copies.values():
            os.unlink(copy.path)
        return before, after

    def _changed_files(self, listing: Listing) -> dict[str, os.stat_result]:
        return {
            name: status
            for name, status in listing.others.items()
            if stat.S_ISREG(status.st_mode) and self._unchanged(name, status) is None
        }

    def _copy_set(self, listing: Listing) -> _SetFailure | None:
        for name in self._request.mapped:
            if name in listing.others:
                return _SetFailure(name, "the worker has mapped it for writing")
        changed = self._changed_files(listing)
        wanted = {(name, status_text(status)) for name, status in changed.items()}
        for outdated in self._copies.keys() - wanted:
            os.unlink(self._copies.pop(outdated).path)
        wait_for_next_tick(changed.values())
        for name, status in sorted(wanted - self._copies.keys()):
            try:
                self._copies[name, status] = self._scratch.copy_file(self._path_of(name))
            except OSError as error:
                return _SetFailure(name, _describe(error))
        return None

    def _store_set(self, listing: Listing) -> None:
        for name, status in listing.others.items():
            if stat.S_ISDIR(status.st_mode):
                self._entries[name] = Entry(status.st_mode)
            elif copy := self._copies.pop((name, status_text(status)), None):
                self._entries[name] = self._store(copy, status, listing.time)
            else:
                self._entries[name] = self._previous[name]

    def _keep_set(self, listing: Listing, failure: _SetFailure) -> None:
        self._stale[failure.name] = failure.reason
        for name in islice(self._changed_files(listing), _NAMED_MAX):
            self._stale.setdefault(name, f"it can be copied only together with {failure.name}")
        for name, entry in self._previous.items():
            if not entry.is_database or name in listing.others:
                self._kept.add(name)

    # -- the manifest ------------------------------------------------------------------------------

    def _keep_previous_entries(self) -> None:
        """Add them, unless a file has since taken the place of a folder, or the other way round."""
        files = {name for name, entry in self._entries.items() if not entry.is_folder}
        folders = {parent for name in self._entries for parent in _parents(name)}
        for name in sorted(self._kept & self._previous.keys()):
            entry = self._previous[name]
            if files.isdisjoint(_parents(name)) and (entry.is_folder or name not in folders):
                self._entries.setdefault(name, entry)
        # A journal that was stored before its database had a header would now undo that database.
        for name in list(self._entries):
            database = self._entries.get(database_of(name) or "")
            if database is not None and database.is_database and not self._entries[name].is_folder:
                del self._entries[name]

    def _manifest(self) -> Manifest:
        request = self._request
        previous = self._draft.previous
        now = time.time()
        manifest = Manifest(
            backup=self._draft.folder.backup.header.id,
            vnode=request.vnode,
            number=self._draft.number,
            owner=request.owner,
            time=now,
            complete_at=None if self._stale else request.began,
            owned_since=now,
            lost_files=0,
            entries=self._entries,
            stale=self._stale,
        )
        if previous is None:
            return manifest
        if self._stale:
            manifest = replace(manifest, complete_at=previous.complete_at)
        if self._is_same_tenure:
            return replace(
                manifest, owned_since=previous.owned_since, lost_files=previous.lost_files
            )
        # After an empty start, requests may already have created files with the same names.
        lost = previous.files if request.began_empty else previous.files - manifest.files
        owned_since = max(now, previous.time + _TENURE_GAP_SECONDS)
        return replace(manifest, owned_since=owned_since, lost_files=len(lost))


def _continues(previous: Manifest, request: Stage) -> bool:
    """Return whether the pass belongs to that manifest's tenure, which a restart does not end."""
    if request.began_empty and previous.files:
        return False
    owner = request.owner
    return (previous.owner.worker, previous.owner.token) == (owner.worker, owner.token)


def _parents(name: str) -> Iterator[str]:
    while name := name.rpartition("/")[0]:
        yield name


def _describe(error: Exception) -> str:
    if isinstance(error, FileNotFoundError):
        return str(Changed("vanished"))
    return getattr(error, "strerror", None) or str(error)
