"""Copies whatever has changed in a vnode's folder, and describes all of it in a manifest."""

from __future__ import annotations

import time

from msgspec.structs import replace

from uring.client.named_rings.backups.child.contents import Contents
from uring.client.named_rings.backups.child.databases import Databases, LastResort
from uring.client.named_rings.backups.child.draft import Draft
from uring.client.named_rings.backups.child.file_set import FileSet
from uring.client.named_rings.backups.child.independent_files import IndependentFiles
from uring.client.named_rings.backups.child.mirrors import Mirrors
from uring.client.named_rings.backups.child.scratch import Scratch
from uring.client.named_rings.backups.messages import Stage
from uring.client.named_rings.backups.patterns import Patterns
from uring.client.named_rings.backups.records import TENURE_GAP_SECONDS, Entry, Manifest
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.folders.tree import has_folder, shown


class Capture:
    """One pass: first the set, then each database, and then each independent file."""

    def __init__(
        self,
        folder: str,
        request: Stage,
        patterns: Patterns,
        draft: Draft,
        scratch: Scratch,
        mirrors: Mirrors,
        last_resort: LastResort,
        adopted_at: float,
    ) -> None:
        previous = draft.previous
        self._folder = folder
        self._request = request
        self._patterns = patterns
        self._draft = draft
        self._adopted_at = adopted_at
        is_same_owner = previous is not None and _continues(previous, request)
        self.replaces_other_disk = False
        """Whether the vnode has not moved, and yet another disk has made its previous manifest."""
        if previous is not None and is_same_owner:
            self.replaces_other_disk = previous.adopted_at not in (0, adopted_at)
        self._is_same_tenure = is_same_owner and not self.replaces_other_disk
        self._contents = Contents(folder, self._previous_entries(), patterns, draft, scratch)
        previous_at = None if previous is None else previous.moment
        self._databases = Databases(self._contents, last_resort, mirrors, previous_at)

    def run(self) -> Manifest:
        self._check_folder()
        databases = FileSet(self._contents, self._request.mapped).capture()
        if self._patterns.independent:
            self._capture_with_independent_files(databases)
        else:
            self._databases.capture(databases)
        return self._manifest()

    def _previous_entries(self) -> dict[str, Entry]:
        entries = {} if self._draft.previous is None else self._draft.previous.entries
        if self._is_same_tenure:
            return entries
        # The status of another tenure's file proves nothing.
        return {name: replace(entry, status="") for name, entry in entries.items()}

    def _check_folder(self) -> None:
        """Nothing deletes the folder of a served vnode, except the loss of the worker's data."""
        if not has_folder(self._folder) and self._is_same_tenure and self._contents.previous:
            raise BackupError(
                f"its folder {shown(self._folder)} has vanished; restore it, or if you have "
                "deleted it on purpose, create an empty one"
            )

    def _capture_with_independent_files(self, databases: set[str]) -> None:
        files = IndependentFiles(self._contents, self._request.mapped)
        self._databases.capture(databases | files.capture_early())
        self._databases.capture(files.capture())
        has_stale_database = any(each.is_database for each in self._contents.kept.values())
        # A new tenure must show which files it has begun without.
        if self._is_same_tenure or has_stale_database:
            files.keep_vanished(has_stale_database)

    def _manifest(self) -> Manifest:
        request = self._request
        previous = self._draft.previous
        stale = self._contents.stale
        now = time.time()
        manifest = Manifest(
            backup=self._draft.folder.backup.header.id,
            vnode=request.vnode,
            number=self._draft.number,
            owner=request.owner,
            time=now,
            complete_at=None if stale else request.began,
            owned_since=now,
            lost_files=0,
            entries=self._contents.finish(),
            stale=stale,
            adopted_at=self._adopted_at,
        )
        if previous is None:
            return manifest
        if stale:
            manifest = replace(manifest, complete_at=previous.complete_at)
        # New damage ends the tenure, so that every release's pruning keeps the state before it.
        # So does a root's first number, because a snapshot from before it looks the same.
        is_in_doubt = self._databases.has_new_damage or previous.adopted_at != self._adopted_at
        if self._is_same_tenure and not is_in_doubt:
            return replace(
                manifest, owned_since=previous.owned_since, lost_files=previous.lost_files
            )
        owned_since = max(now, previous.moment + TENURE_GAP_SECONDS)
        return replace(manifest, owned_since=owned_since, lost_files=self._count_lost(manifest))

    def _count_lost(self, manifest: Manifest) -> int:
        if self._is_same_tenure:
            return 0
        previous = self._contents.previous.items()
        files = {name for name, entry in previous if not (entry.is_folder or entry.is_deleted)}
        # After an empty start, requests may already have created files with the same names.
        return len(files if self._request.began_empty else files - manifest.files)


def _continues(previous: Manifest, request: Stage) -> bool:
    """Return whether the pass belongs to that manifest's tenure, which a restart does not end."""
    if request.began_empty and previous.files:
        return False
    owner = request.owner
    return (previous.owner.worker, previous.owner.token) == (owner.worker, owner.token)
