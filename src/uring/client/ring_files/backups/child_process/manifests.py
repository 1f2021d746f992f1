"""Reads a vnode's latest manifest, and writes and publishes its successor.

Manifests are numbered, and a worker publishes one by creating the file with the next number.  That
fails if the file exists, so a paused previous owner cannot overwrite the current one's backup.

A pass builds on the :class:`LatestManifest`, and gives its copies to a :class:`ManifestWriter`.
:class:`OwnedVnode` keeps what one ownership knows from pass to pass, and starts the pruning.
"""

import hashlib
import math
import os
import random
import time
import zlib
from collections.abc import Callable, Iterable, Set
from concurrent.futures import Future
from io import FileIO
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from uring.client.named_rings.errors import BackupError, CopiedDisk, DamagedBackup, Overtaken
from uring.client.ring_files.backups.child_process.pruning import Pruner
from uring.client.ring_files.backups.child_process.scratch import Copy, split_into_chunks
from uring.client.ring_files.backups.child_process.sqlite_copies import LastResort
from uring.client.ring_files.backups.shared.format import (
    PATCH,
    Chunk,
    Entry,
    Listed,
    Manifest,
    Owner,
    VnodeFolder,
    complete_at,
    manifest_name,
    passes_of,
    seal,
)

# -- reading the latest manifest -------------------------------------------------------------------


class LatestManifest(NamedTuple):
    """A vnode's newest manifest, if it has one, and the listing of its folder in the backup."""

    listed: Listed
    manifest: Manifest | None
    damage: str = ""
    """Why the vnode's newest manifest cannot be read, or "" if it can."""
    is_inferred: bool = False
    """Whether the list of the vnode's files in the backup was updated locally, not fetched."""


def read_latest_manifest(folder: VnodeFolder) -> LatestManifest:
    listed = folder.list()
    if folder.store.is_remote:  # fences are left to pruning, so that a pass needs no deletion
        listed.staged.clear()
    try:
        return LatestManifest(
            listed, folder.read_manifest(listed.newest) if listed.newest else None
        )
    except DamagedBackup as error:
        return LatestManifest(listed, None, str(error))


def next_look_at(folder: VnodeFolder) -> float:
    """Return the monotonic time at which a cached listing of a vnode's backup expires."""
    # Jitter spreads the requests over many rounds.
    return time.monotonic() + folder.store.remember_seconds * random.uniform(0.75, 1)


class LatestManifestCache:
    """Caches a vnode's newest manifest to save S3 requests.  It is valid for one owner only."""

    def __init__(self, folder: VnodeFolder) -> None:
        self._folder = folder
        self._packed = b""  # objects would take ten times the memory
        """The cached manifest and listing, as compressed JSON."""
        self.expires_at = -math.inf
        """The monotonic time after which the cached manifest must be read from the store again."""

    @property
    def is_valid(self) -> bool:
        return bool(self._packed) and time.monotonic() < self.expires_at

    def read(self) -> LatestManifest:
        if self.is_valid:
            return msgspec.json.decode(zlib.decompress(self._packed), type=LatestManifest)
        latest = read_latest_manifest(self._folder)
        self.remember(latest)
        return latest

    def remember(self, latest: LatestManifest) -> None:
        if not self._folder.store.remember_seconds:
            return
        listed = latest.listed
        used = set() if latest.manifest is None else latest.manifest.chunks
        usable = {
            name: number
            for name, number in listed.chunks.items()
            if name in used or number > listed.newest
        }
        latest = latest._replace(listed=listed._replace(chunks=usable, staged={}))
        self._packed = zlib.compress(msgspec.json.encode(latest), zlib.Z_BEST_SPEED)
        if not latest.is_inferred:  # only a listing shows that the chunks still exist
            self.expires_at = next_look_at(self._folder)

    def clear(self) -> None:
        # The expiry time stays, because only a new listing may extend it.
        self._packed = b""

    def forget(self) -> None:
        self.expires_at = -math.inf


# -- writing the next one --------------------------------------------------------------------------


class ManifestWriter:
    """Stages and publishes a vnode's next manifest.  Other workers can compete for its number.

    The new manifest uses only new chunks and those of the previous one.  Pruning deletes neither
    unless another worker has published first, and in that case, publishing fails anyway.
    """

    manifest: Manifest

    def __init__(
        self, folder: VnodeFolder, latest: LatestManifest, retired: Set[int] = frozenset()
    ) -> None:
        listed = latest.listed
        self.folder = folder
        self.number = listed.newest + 1
        self.previous = latest.manifest
        self._listed = listed
        self._retired = retired
        orphans = [name for name, number in listed.chunks.items() if number == self.number]
        self.has_orphans = bool(orphans)
        """Whether the backup has chunks from a pass that was killed before it could publish."""
        self._names = _by_digest(orphans)
        """The file name of each chunk that the backup already has, by its SHA-256."""
        if self.previous is not None:
            self._names |= _by_digest(self.previous.chunks & listed.chunks.keys())
        self._new: set[str] = set()
        self._staging = folder.store.stage(str(folder.vnode), self.number)
        # These are a killed pass's, or a competitor's, which then fails as if it was overtaken.
        folder.delete(listed.staged)

    @property
    def has_retired(self) -> bool:
        """Whether pruning waits for a new manifest, as the newest still refers to expired ones."""
        named = None if self.previous is None else self.previous.predecessors
        return not self._retired.isdisjoint(named or ())

    def has_chunks(self, entry: Entry) -> bool:
        return all(it.name in self._listed.chunks or it.name in self._new for it in entry.chunks)

    def store(self, copy: Copy) -> tuple[Chunk, ...]:
        """Stage a temporary copy's new chunks, and delete the copy.  Return all of its chunks."""
        with open(copy.path, "rb", buffering=0) as file:
            chunks = [self.store_chunk(file, copy, *it) for it in split_into_chunks(copy.extents)]
        os.unlink(copy.path)
        return tuple(chunks)

    def store_chunk(self, file: FileIO, copy: Copy, offset: int, length: int) -> Chunk:
        digest = copy.digests.get((offset, length), "")
        if digest not in self._names:
            digest = self._add_chunk(os.pread(file.fileno(), length, offset))
            copy.digests[offset, length] = digest
        return Chunk(offset, self._names[digest])

    def store_patch(self, data: bytes) -> Chunk:
        """Stage a patch, and return its chunk.  It is never shared, as its name shows its age."""
        name = f"{self.number}-{hashlib.sha256(data).hexdigest()}"
        if name not in self._new:
            self._staging.add_chunk(name, data)
            self._new.add(name)
        self.folder.store.heartbeat()
        return Chunk(PATCH, name)

    def _add_chunk(self, data: bytes) -> str:
        digest = hashlib.sha256(data).hexdigest()
        if digest not in self._names:
            name = f"{self.number}-{digest}"
            self._staging.add_chunk(name, data)
            self._names[digest] = name
            self._new.add(name)
        self.folder.store.heartbeat()
        return digest

    def stage(self, manifest: Manifest) -> None:
        self.manifest = replace(manifest, predecessors=self._predecessors())
        self._staging.add_manifest(manifest_name(self.number), seal(self.manifest))
        # Pruning frees a number only after deleting what was staged for it.  So from here on, a
        # folder's link cannot succeed if another worker has used this number.
        self.check_latest()

    def stage_again(self, previous: Manifest, complete_at: float | None) -> None:
        """Stage ``previous`` again under the next number, so that its old file can be pruned."""
        self._retired |= {previous.number}
        self.stage(replace(previous, number=self.number, complete_at=complete_at))

    def check_latest(self) -> None:
        """Raise Overtaken if another worker has published meanwhile.  For a bucket, do nothing."""
        if not self.folder.store.is_remote:
            self._list_expecting(self.number - 1)

    def publish(self) -> LatestManifest:
        """Publish the staged manifest.  Raises Overtaken if another worker was faster."""
        self._staging.publish()
        folder = self.folder
        known = self._listed
        if known.fence is not None and folder.has_fence(known.fence):
            # Nobody has used this number before, so the manifest is no stray.
            chunks = known.chunks | dict.fromkeys(self._new, self.number)
            listed = known._replace(manifests=[*known.manifests, self.number], chunks=chunks)
            return LatestManifest(listed, self.manifest, is_inferred=True)
        has_pages = known.length + len(self._new) >= folder.store.page_names
        fence = folder.store_fence(self.number) if has_pages else None
        listed = self._list_expecting(self.number)._replace(fence=fence)
        if (self.manifest.chunks & self._listed.chunks.keys()) - listed.chunks.keys():
            raise BackupError(
                "something has deleted chunks from its backup, so the next pass stores them again; "
                "make sure that no lifecycle rule or cleanup job removes current files there"
            )
        return LatestManifest(listed, self.manifest)

    def discard(self) -> None:
        self._staging.discard()

    def _list_expecting(self, newest: int) -> Listed:
        listed = self.folder.list()
        if listed.newest != newest:
            raise Overtaken
        return listed

    def _predecessors(self) -> dict[int, float | None] | None:
        previous = self.previous
        numbers = [each for each in self._listed.manifests if each not in self._retired]
        if previous is None or previous.predecessors is None:
            return dict.fromkeys(numbers) if self.folder.store.is_remote else None
        known = {**previous.predecessors, previous.number: previous.time}
        return {number: known[number] for number in numbers if number in known}


def _by_digest(names: Iterable[str]) -> dict[str, str]:
    return {name.partition("-")[2]: name for name in names}


# -- from pass to pass -----------------------------------------------------------------------------


class OwnedVnode:
    """The child's state between a vnode's passes, kept until the owner's token or lease changes."""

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
        self.cache = LatestManifestCache(folder)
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
        """Whether enough time has passed to prune the vnode's backup again without a change."""
        return time.monotonic() >= self._prune_at

    @property
    def needs_pruning(self) -> bool:
        """Whether a pass would delete earlier states now, even if it found no change."""
        return self.may_prune and (self._pruner.is_due or bool(self._pruner.retired))

    def begin_manifest(self) -> ManifestWriter:
        is_known = self.cache.is_valid
        if not is_known:
            self._check_identity()
        latest = self.cache.read() if is_known else self._store.tasks.run(self.cache.read)
        writer = ManifestWriter(self._folder, latest, self._pruner.retired)
        if self.may_prune and self._pruner.is_due and not writer.has_retired:
            self._start_pruning()
        # This follows those deletions, because they can make room in a full backup.
        self._store.check_publishing()
        if latest.damage:
            self._warn(latest.damage)
            self._pruner.forget()
        return writer

    def publish(self, writer: ManifestWriter) -> None:
        self.cache.clear()
        try:
            self._check_identity()
            self._check_disk()
            self._pruner.note_manifest(writer.number)
            self.cache.remember(writer.publish())
        finally:
            writer.discard()
        if self._begins_period(writer):
            self._start_pruning()

    def clean_up(self, failed: ManifestWriter) -> None:
        """After a failed pass, let pruning free the chunks that an earlier, killed pass has left.

        Pruning spares chunks that are numbered above the newest manifest, so this publishes that
        manifest again under the next number.  Its state is the same, so this is safe even if the
        vnode has moved.  In a bucket, the chunks stay, so that a large upload can continue.
        """
        self.cache.forget()
        if self._store.is_remote or not failed.has_orphans:
            return
        folder = self._folder
        writer = ManifestWriter(folder, read_latest_manifest(folder))
        if (newest := writer.previous) is not None:
            known = complete_at(newest, passes_of(folder.vnode, folder.backup.read_progress()[0]))
            writer.stage_again(newest, known)
            self.publish(writer)

    def _begins_period(self, writer: ManifestWriter) -> bool:
        """Return whether a new manifest starts a new pruning interval, so that pruning is due."""
        period = self._store.prune_seconds
        if not period or writer.previous is None:
            return not period
        offset = period * self._folder.vnode / self._folder.backup.header.size
        return (writer.previous.time + offset) // period != (
            writer.manifest.time + offset
        ) // period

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
