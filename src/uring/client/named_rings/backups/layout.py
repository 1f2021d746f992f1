"""Finds, reads and writes the files in a backup's folder.

- ``backup.json``: the :class:`Header`.
- ``worker-HASH.json``: a worker's :class:`Progress`.
- ``VNODE/N.json``: a :class:`Manifest`.  The one with the highest number counts.
- ``VNODE/N-SHA256``: a chunk, which was first stored for the manifest N.
- ``VNODE/N-*.tmp``: a staged chunk or manifest.
"""

from __future__ import annotations

import errno
import hashlib
import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from msgspec import Struct
from msgspec.structs import replace

from uring.client.named_rings.backups.records import (
    CHUNK_BYTES,
    FORMAT,
    Chunk,
    Header,
    Manifest,
    Pass,
    Progress,
    seal,
    unseal,
)
from uring.client.named_rings.errors import BackupError, DamagedBackup, UnreadableChunk
from uring.client.named_rings.folders.tree import shown
from uring.core.recipes.stored_json import decode
from uring.utils.system.durable_files import replace_file

HEADER_NAME = "backup.json"
_NUMBERED = re.compile(r"([0-9]+)(?:(\.json)|(-[0-9a-f]{64})|-\w+\.tmp)")
_FREE_SPACE = "free some space there, or lower backup_keep"
_GRANT_ACCESS = "let the workers' user write there"
_ADVICE = {
    errno.ENOSPC: _FREE_SPACE,
    errno.EDQUOT: _FREE_SPACE,
    errno.EROFS: "mount it for writing",
    errno.EACCES: _GRANT_ACCESS,
    errno.EPERM: _GRANT_ACCESS,
}


class _Format(Struct):
    format: int


@contextmanager
def writing_to(backup: str) -> Iterator[None]:
    """Say that an error is the backup's, and not that of the worker's own disk."""
    try:
        yield
    except OSError as error:
        advice = _ADVICE.get(error.errno or 0, "check its volume")
        reason = error.strerror or error
        raise BackupError(f"{shown(backup)} cannot be written: {reason}; {advice}") from error


def read_header(backup: str) -> Header | None:
    """Return None if the folder exists, but has no backup."""
    path = os.path.join(backup, HEADER_NAME)
    try:
        content = Path(path).read_bytes()
    except (FileNotFoundError, NotADirectoryError):
        if os.path.isdir(backup):
            return None
        raise BackupError(
            f"the folder {shown(backup)} does not exist; mount it, or correct the path.  uring "
            "never creates it"
        ) from None
    found = decode(_Format, content)
    if found is not None and found.format > FORMAT:
        raise BackupError(f"{shown(backup)} was written by a newer uring; upgrade this one")
    header = decode(Header, content)
    if header is None:
        raise DamagedBackup(
            f"{shown(path)} is damaged; replace it with the file of that name from a worker's "
            "directory"
        )
    return header


def check_ring(backup: str, header: Header, ring: str) -> None:
    if header.ring != ring:
        raise BackupError(
            f"{shown(backup)} is the backup of the ring {header.ring!r}, not of {ring!r}; each "
            "ring needs a folder of its own"
        )


class Listed(NamedTuple):
    """The content of a vnode's folder.  ``chunks`` and ``staged`` map names to numbers."""

    manifests: list[int]
    chunks: dict[str, int]
    staged: dict[str, int]

    @property
    def newest(self) -> int:
        """The highest number of a manifest, or 0 if there is none."""
        return self.manifests[-1] if self.manifests else 0


class VnodeFolder:
    def __init__(self, backup: BackupFolder, vnode: int) -> None:
        self.backup = backup
        self.vnode = vnode
        self.path = os.path.join(backup.path, str(vnode))

    def list(self) -> Listed:
        listed = Listed([], {}, {})
        with suppress(FileNotFoundError):
            for found in filter(None, map(_NUMBERED.fullmatch, os.listdir(self.path))):
                if found[2]:
                    listed.manifests.append(int(found[1]))
                else:
                    (listed.chunks if found[3] else listed.staged)[found[0]] = int(found[1])
        listed.manifests.sort()
        return listed

    def delete(self, names: Iterable[str], on_progress: Callable[[], None]) -> None:
        for name in names:
            with suppress(FileNotFoundError):
                os.unlink(os.path.join(self.path, name))
            on_progress()

    def manifest_path(self, number: int) -> str:
        return os.path.join(self.path, f"{number}.json")

    def read_manifest(self, number: int) -> Manifest:
        """Raises DamagedBackup, or FileNotFoundError if the manifest was pruned."""
        path = self.manifest_path(number)
        manifest = unseal(Manifest, Path(path).read_bytes())
        if manifest is None:
            raise DamagedBackup(f"the manifest {shown(path)} is damaged")
        expected = self.backup.header.id, self.vnode, number
        if (manifest.backup, manifest.vnode, manifest.number) != expected:
            raise DamagedBackup(f"the manifest {shown(path)} belongs to another backup or place")
        return manifest

    def read_chunk(self, chunk: Chunk) -> bytes:
        """Raises DamagedBackup."""
        path = os.path.join(self.path, chunk.name)
        try:
            with open(path, "rb") as file:
                data = file.read(CHUNK_BYTES + 1)
        except OSError as error:
            kind = DamagedBackup if isinstance(error, FileNotFoundError) else UnreadableChunk
            raise kind(f"the chunk {shown(path)} cannot be read: {error.strerror}") from None
        if hashlib.sha256(data).hexdigest() != chunk.digest:
            raise DamagedBackup(f"the chunk {shown(path)} is damaged")
        return data


class BackupFolder:
    def __init__(self, path: str, header: Header) -> None:
        self.path = path
        self.header = header

    def vnode(self, number: int) -> VnodeFolder:
        return VnodeFolder(self, number)

    def read_progress(self) -> tuple[list[Progress], list[str]]:
        """Return all workers' progress, and the paths of the damaged progress files."""
        found = {path: self._read_progress(path) for path in Path(self.path).glob("worker-*.json")}
        damaged = [str(path) for path, progress in found.items() if progress is None]
        return list(filter(None, found.values())), damaged

    def add_progress(self, progress: Progress) -> None:
        """Keep the passes of other vnodes, which count until their next owners have made one."""
        digest = hashlib.sha256(progress.worker.encode()).hexdigest()
        path = Path(self.path, f"worker-{digest[:16]}.json")
        previous = self._read_progress(path) if path.exists() else None
        kept = {} if previous is None else previous.passes
        with writing_to(self.path):
            replace_file(str(path), seal(replace(progress, passes=kept | progress.passes)))

    def _read_progress(self, path: Path) -> Progress | None:
        progress = unseal(Progress, path.read_bytes())
        return progress if progress is not None and progress.backup == self.header.id else None


def passes_of(vnode: int, progress: Iterable[Progress]) -> list[Pass]:
    return [each.passes[vnode] for each in progress if vnode in each.passes]


def complete_at(manifest: Manifest, passes: Iterable[Pass]) -> float | None:
    """Return the time before which a manifest has every write, or None if it promises nothing."""
    # A pass that came before a complete manifest can look later only through a wrong clock.
    lowest = 1 if manifest.stale else manifest.number
    latest = max((it for it in passes if lowest <= it.number <= manifest.number), default=None)
    times = (manifest.complete_at, None if latest is None else latest.began)
    return max((each for each in times if each is not None), default=None)
