"""Drafts, publishes and prunes the manifests of one vnode."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import Future

from uring.client.named_rings.backups.child.basis import BasisCache, next_look_at, read_basis
from uring.client.named_rings.backups.child.databases import LastResort
from uring.client.named_rings.backups.child.draft import Draft
from uring.client.named_rings.backups.child.pruning import Pruner
from uring.client.named_rings.backups.layout import VnodeFolder, complete_at, passes_of
from uring.client.named_rings.backups.records import Owner
from uring.client.named_rings.errors import CopiedDisk


class OwnedVnode:
    """Lasts as long as one ownership.  One thread uses it at a time, apart from the pruning."""

    def __init__(
        self,
        folder: VnodeFolder,
        owner: Owner,
        pruner: Pruner,
        last_resort: LastResort,
        check_identity: Callable[[], None],
        check_disk: Callable[[], None],
        warn: Callable[[str], None],
    ) -> None:
        self.owner = owner
        self.last_resort = last_resort
        self.cache = BasisCache(folder)
        self._folder = folder
        self._store = folder.store
        self._pruner = pruner
        self._check_identity = check_identity
        self._check_disk = check_disk
        self._warn = warn
        self._pruning: Future[None] | None = None
        self._prune_at = next_look_at(folder)

    @property
    def may_prune(self) -> bool:
        """Whether a pass that has found no change may make requests for pruning."""
        return time.monotonic() >= self._prune_at

    def begin_draft(self) -> Draft:
        is_known = self.cache.is_valid
        if not is_known:
            self._check_identity()
        basis = self.cache.read() if is_known else self._store.tasks.run(self.cache.read)
        draft = Draft(self._folder, basis, self._pruner.retired)
        if self.may_prune and self._pruner.is_due and not draft.has_retired:
            self._start_pruning()
        # This follows those deletions, because they can make room in a full backup.
        self._store.check_publishing()
        if basis.damage:
            self._warn(basis.damage)
            self._pruner.forget()
        return draft

    def publish(self, draft: Draft) -> None:
        self.cache.clear()
        try:
            self._check_identity()
            self._check_disk()
            self._pruner.note_manifest(draft.number)
            self.cache.remember(draft.publish())
        finally:
            draft.discard()
        if self._begins_period(draft):
            self._start_pruning()

    def clean_up(self, failed: Draft) -> None:
        """Use up a killed pass's number, so that pruning can free the space of its chunks.

        That changes no file of the backup, so it is safe even after the ownership has ended.  In a
        bucket, the chunks stay, so that a large upload continues in the next pass.
        """
        self.cache.forget()
        if self._store.is_remote or not failed.has_orphans:
            return
        folder = self._folder
        draft = Draft(folder, read_basis(folder))
        if (newest := draft.previous) is not None:
            known = complete_at(newest, passes_of(folder.vnode, folder.backup.read_progress()[0]))
            draft.stage_again(newest, known)
            self.publish(draft)

    def _begins_period(self, draft: Draft) -> bool:
        """The manifests' own times decide, so that frequent restarts cannot prevent pruning."""
        period = self._store.prune_seconds
        if not period or draft.previous is None:
            return not period
        offset = period * self._folder.vnode / self._folder.backup.header.size
        return (draft.previous.time + offset) // period != (draft.manifest.time + offset) // period

    def _start_pruning(self) -> None:
        if self._pruning is None or self._pruning.done():
            self._prune_at = next_look_at(self._folder)
            self._pruning = self._store.cleanups.submit(self._prune)

    def _prune(self) -> None:
        try:
            self._check_disk()
            self._pruner.prune()
        except FileNotFoundError:
            pass  # another worker is pruning it
        except CopiedDisk:
            pass  # the round fails with that
        except Exception as error:  # nobody else would see it
            self._warn(f"old manifests and chunks cannot be deleted: {error}")
