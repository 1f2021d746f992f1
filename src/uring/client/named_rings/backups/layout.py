"""Finds, reads and writes the files in a backup's store.

- ``backup.json``: the :class:`Header`.
- ``worker-HASH.json``: a worker's :class:`Progress`.
- ``VNODE/N.json``: a :class:`Manifest`.  The one with the highest number counts.
- ``VNODE/N-SHA256``: a chunk, which was first stored for the manifest N.
- ``VNODE/N-*.tmp``: a staged chunk or manifest in a folder, or a :class:`Fence` in a bucket.
"""

from __future__ import annotations

import hashlib
import re
import secrets
from collections.abc import Iterable
from itertools import groupby
from typing import NamedTuple

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from uring.client.named_rings.backups.records import (
    FORMAT,
    Chunk,
    Header,
    Manifest,
    Pass,
    Progress,
    seal,
    unseal,
)
from uring.client.named_rings.backups.stores.base import Store
from uring.client.named_rings.errors import BackupError, DamagedBackup
from uring.client.named_rings.folders.tree import shown
from uring.core.recipes.stored_json import decode

HEADER_NAME = "backup.json"
_NUMBERED = re.compile(r"([0-9]+)(?:(\.json)|(-[0-9a-f]{64})|-\w+\.tmp)")
_PROGRESS = re.compile(r"worker-.*\.json")


class _Format(Struct):
    format: int


def read_header(store: Store) -> Header | None:
    """Return None if the folder or the bucket exists, but has no backup."""
    try:
        content = store.read(HEADER_NAME)
    except FileNotFoundError:
        return None
    found = decode(_Format, content)
    if found is not None and found.format > FORMAT:
        raise BackupError(f"{shown(store.location)} was written by a newer uring; upgrade this one")
    header = decode(Header, content)
    if header is None:
        raise DamagedBackup(
            f"{shown(store.path_of(HEADER_NAME))} is damaged; replace it with the file of that "
            "name from a worker's directory"
        )
    return header


def write_header(store: Store, header: Header) -> None:
    store.write(HEADER_NAME, msgspec.json.encode(header))


def manifest_name(number: int) -> str:
    return f"{number}.json"


def check_ring(backup: str, header: Header, ring: str) -> None:
    if header.ring != ring:
        raise BackupError(
            f"{shown(backup)} is the backup of the ring {header.ring!r}, not of {ring!r}; each "
            "ring needs a folder or a prefix of its own"
        )


class Fence(NamedTuple):
    """An empty object with a staged file's name, which pruning deletes before it frees a number.

    So while it exists, no number above the highest in a later listing has been freed.
    """

    name: str
    stored_at: float
    """A late duplicate of its PUT brings it back with another time."""


class Listed(NamedTuple):
    """The content of a vnode's folder.  ``chunks`` and ``staged`` map names to numbers."""

    manifests: list[int]
    chunks: dict[str, int]
    staged: dict[str, int]
    length: int = 0
    """How many names the listing had."""
    fence: Fence | None = None
    """It was stored before the listing began."""

    @property
    def newest(self) -> int:
        """The highest number of a manifest, or 0 if there is none."""
        return self.manifests[-1] if self.manifests else 0


class VnodeFolder:
    def __init__(self, backup: BackupFolder, vnode: int) -> None:
        self.backup = backup
        self.vnode = vnode
        self.store = backup.store
        self.path = backup.store.path_of(str(vnode))

    def list(self) -> Listed:
        names = self.store.list(str(self.vnode))
        listed = Listed([], {}, {}, len(names))
        for found in filter(None, map(_NUMBERED.fullmatch, names)):
            if found[2]:
                listed.manifests.append(int(found[1]))
            else:
                (listed.chunks if found[3] else listed.staged)[found[0]] = int(found[1])
        listed.manifests.sort()
        return listed

    def delete(self, names: Iterable[str]) -> None:
        """Deletions run in parallel, but none begins before the staged files are gone."""
        for _, group in groupby(sorted(names, key=_is_staged, reverse=True), _is_staged):
            for _ in self.store.transfers.map(self.store.delete, map(self._name_of, group)):
                pass

    def store_fence(self, number: int) -> Fence:
        name = self._name_of(f"{number}-{secrets.token_hex(8)}.tmp")
        self.store.write(name, b"")
        try:
            return Fence(name, self.store.modified_at(name))
        except FileNotFoundError:  # a pruning was faster
            return Fence(name, -1)

    def has_fence(self, fence: Fence) -> bool:
        try:
            return self.store.modified_at(fence.name) == fence.stored_at
        except FileNotFoundError:
            return False

    def sync(self) -> None:
        self.store.sync(str(self.vnode))

    def manifest_path(self, number: int) -> str:
        return f"{self.path}/{manifest_name(number)}"

    def stored_at(self, number: int) -> float:
        return self.store.modified_at(self._name_of(manifest_name(number)))

    def read_manifest(self, number: int) -> Manifest:
        """Raises DamagedBackup, or FileNotFoundError if the manifest was pruned."""
        path = self.manifest_path(number)
        manifest = unseal(Manifest, self.store.read(self._name_of(manifest_name(number))))
        if manifest is None:
            raise DamagedBackup(f"the manifest {shown(path)} is damaged")
        expected = self.backup.header.id, self.vnode, number
        if (manifest.backup, manifest.vnode, manifest.number) != expected:
            raise DamagedBackup(f"the manifest {shown(path)} belongs to another backup or place")
        return manifest

    def read_chunk(self, chunk: Chunk) -> bytes:
        """Raises DamagedBackup, or another BackupError if the chunk may be intact."""
        path = f"{self.path}/{chunk.name}"
        try:
            data = self.store.read(self._name_of(chunk.name))
        except OSError as error:
            kind = DamagedBackup if isinstance(error, FileNotFoundError) else BackupError
            raise kind(f"the chunk {shown(path)} cannot be read: {error.strerror}") from None
        if hashlib.sha256(data).hexdigest() != chunk.digest:
            raise DamagedBackup(f"the chunk {shown(path)} is damaged")
        return data

    def _name_of(self, file: str) -> str:
        return f"{self.vnode}/{file}"


class BackupFolder:
    def __init__(self, store: Store, header: Header) -> None:
        self.store = store
        self.path = store.location
        self.header = header

    def vnode(self, number: int) -> VnodeFolder:
        return VnodeFolder(self, number)

    def read_progress(self) -> tuple[list[Progress], list[str]]:
        """Return all workers' progress, and the paths of the damaged progress files."""
        names = list(filter(_PROGRESS.fullmatch, self.store.list()))
        found = dict(zip(names, self.store.transfers.map(self._read_progress, names), strict=True))
        damaged = [self.store.path_of(name) for name in names if found[name] is None]
        return list(filter(None, found.values())), damaged

    def progress_of(self, worker: str) -> Progress | None:
        return self._read_progress(_progress_name(worker))

    def add_progress(self, progress: Progress, previous: Progress | None = None) -> None:
        """Keep the passes of other vnodes, which count until their next owners have made one."""
        passes = progress.passes if previous is None else previous.passes | progress.passes
        self.store.write(_progress_name(progress.worker), seal(replace(progress, passes=passes)))

    def _read_progress(self, name: str) -> Progress | None:
        try:
            progress = unseal(Progress, self.store.read(name))
        except FileNotFoundError:
            return None
        return progress if progress is not None and progress.backup == self.header.id else None


def _is_staged(name: str) -> bool:
    return name.endswith(".tmp")


def _progress_name(worker: str) -> str:
    return f"worker-{hashlib.sha256(worker.encode()).hexdigest()[:16]}.json"


def passes_of(vnode: int, progress: Iterable[Progress]) -> list[Pass]:
    return [each.passes[vnode] for each in progress if vnode in each.passes]


def complete_at(manifest: Manifest, passes: Iterable[Pass]) -> float | None:
    """Return the time before which a manifest has every write, or None if it promises nothing."""
    # A pass that came before a complete manifest can look later only through a wrong clock.
    lowest = 1 if manifest.stale else manifest.number
    latest = max((it for it in passes if lowest <= it.number <= manifest.number), default=None)
    times = (manifest.complete_at, None if latest is None else latest.began)
    return max((each for each in times if each is not None), default=None)
