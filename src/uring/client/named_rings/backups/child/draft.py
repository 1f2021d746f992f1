"""Stores the chunks of a vnode's next manifest, and publishes it."""

from __future__ import annotations

import hashlib
import os
from collections.abc import Iterable, Set

from msgspec.structs import replace

from uring.client.named_rings.backups.child.basis import Basis
from uring.client.named_rings.backups.child.scratch import Copy, split_into_chunks
from uring.client.named_rings.backups.layout import Listed, VnodeFolder, manifest_name
from uring.client.named_rings.backups.records import Chunk, Entry, Manifest, seal
from uring.client.named_rings.errors import BackupError, Overtaken


class Draft:
    """The successor of the newest manifest.  Any number of workers can compete for its number.

    It uses only that manifest's chunks and its own.  Pruning spares both until another successor
    is published, and then this one cannot count.
    """

    manifest: Manifest
    """It is set by :meth:`stage`."""

    def __init__(self, folder: VnodeFolder, basis: Basis, retired: Set[int] = frozenset()) -> None:
        listed = basis.listed
        self.folder = folder
        self.number = listed.newest + 1
        self.previous = basis.newest
        self._listed = listed
        self._retired = retired
        orphans = [name for name, number in listed.chunks.items() if number == self.number]
        self.has_orphans = bool(orphans)
        """Whether a pass was killed while it published.  Its chunks stay until a later one has."""
        self._names = _by_digest(orphans)
        """The name of each chunk that need not be stored again, by its digest."""
        if self.previous is not None:
            self._names |= _by_digest(self.previous.chunks & listed.chunks.keys())
        self._new: set[str] = set()
        self._staging = folder.store.stage(str(folder.vnode), self.number)
        # These are a killed pass's, or a competitor's, which then fails as if it was overtaken.
        folder.delete(listed.staged)

    @property
    def has_retired(self) -> bool:
        """Whether pruning waits for this manifest, to delete those that it will not name."""
        named = None if self.previous is None else self.previous.predecessors
        return not self._retired.isdisjoint(named or ())

    def has_chunks(self, entry: Entry) -> bool:
        return all(it.name in self._listed.chunks or it.name in self._new for it in entry.chunks)

    def store(self, copy: Copy) -> tuple[Chunk, ...]:
        """Stage the chunks of a copy that are new, and delete the copy."""
        chunks = []
        with open(copy.path, "rb", buffering=0) as file:
            for offset, length in split_into_chunks(copy.extents):
                digest = copy.digests.get((offset, length), "")
                if digest not in self._names:
                    digest = self._add_chunk(os.pread(file.fileno(), length, offset))
                    copy.digests[offset, length] = digest
                chunks.append(Chunk(offset, self._names[digest]))
        os.unlink(copy.path)
        return tuple(chunks)

    def _add_chunk(self, data: bytes) -> str:
        """Stage a chunk unless the backup has it, and return its digest."""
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
        self.check_basis()

    def stage_again(self, previous: Manifest, complete_at: float | None) -> None:
        """Stage the same state under the next number, in place of the previous manifest."""
        self._retired |= {previous.number}
        self.stage(replace(previous, number=self.number, complete_at=complete_at))

    def check_basis(self) -> None:
        """In a bucket, the listing after this owner's last manifest has to be enough."""
        if not self.folder.store.is_remote:
            self._list_expecting(self.number - 1)

    def publish(self) -> Basis:
        """Make the staged manifest the backup.  Raises Overtaken if another worker was faster."""
        self._staging.publish()
        folder = self.folder
        known = self._listed
        if known.fence is not None and folder.has_fence(known.fence):
            # Nobody has used this number before, so the manifest is no stray.
            chunks = known.chunks | dict.fromkeys(self._new, self.number)
            listed = known._replace(manifests=[*known.manifests, self.number], chunks=chunks)
            return Basis(listed, self.manifest, is_inferred=True)
        has_pages = known.length + len(self._new) >= folder.store.page_names
        fence = folder.store_fence(self.number) if has_pages else None
        listed = self._list_expecting(self.number)._replace(fence=fence)
        if (self.manifest.chunks & self._listed.chunks.keys()) - listed.chunks.keys():
            raise BackupError(
                "something has deleted chunks from its backup, so the next pass stores them again; "
                "make sure that no lifecycle rule or cleanup job removes current files there"
            )
        return Basis(listed, self.manifest)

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
