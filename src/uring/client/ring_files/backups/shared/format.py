"""The format of a backup: its records, and the files that hold them.  Later releases must read it.

A file's content is stored in *chunks* of up to 1 MiB, which are named by their hash, so that an
unchanged chunk is stored only once.  A *manifest* lists one state of a vnode's files with their
chunks.  A large database's chunks can include patches, which ``patches.py`` describes.

- ``backup.json``: the :class:`Header`.
- ``worker-HASH.json``: a worker's :class:`Progress`.
- ``VNODE/N.json``: a :class:`Manifest`.  The one with the highest number is the newest.
- ``VNODE/N-SHA256``: a chunk, which was first stored for the manifest N.
- ``VNODE/N-*.tmp``: a staged chunk or manifest in a folder, or a :class:`Fence` in a bucket.
- ``.probe``: in a bucket, the object that tests conditional PUT.

Manifests and progress files are JSON, wrapped together with their SHA-256.  A manifest names its
backup, vnode and number, so a misplaced one counts as damaged.
"""

from __future__ import annotations

import hashlib
import os
import re
import secrets
import stat
from collections.abc import Iterable
from itertools import groupby
from typing import Annotated, NamedTuple
from urllib.parse import quote, unquote_to_bytes

import msgspec
from msgspec import Meta, Struct
from msgspec.structs import replace

from uring.client.named_rings.errors import BackupError, DamagedBackup, NewerManifest, shown
from uring.client.ring_files.backups.shared.stores import Store
from uring.core.recipes.rings.fields import RunLength
from uring.core.recipes.stored_json import decode

# -- records ---------------------------------------------------------------------------------------

FORMAT = 1
CHUNK_BYTES = 1 << 20
PATCH = -1
"""The ``offset`` that marks a chunk as a patch.  Older versions of uring reject it as invalid."""
TENURE_GAP_SECONDS = 0.002
"""The least time between a tenure's last state and the next tenure's first.  It lets a restore
choose either of them by time, even if the workers' clocks differ."""
PROGRESS_SECONDS = 10.0
"""How often a long pass writes the progress record, to show that the backup is in use."""

type _Count = Annotated[int, Meta(ge=0, le=1 << 62)]
type _Time = Annotated[float, Meta(ge=0, le=1e11)]


class Header(Struct, frozen=True):
    format: int
    id: Annotated[str, Meta(max_length=64)]
    ring: str
    size: RunLength
    lineages: frozenset[int]
    """The unique IDs that the ring has had, which tell it from another ring with the same name."""
    cluster: str = ""
    """The ID of the only cluster that may write to the backup, or "" if none is recorded."""


class Memory(Header, frozen=True, kw_only=True):
    """A worker's local copy of its backup's header, with the backup's path or URL as ``folder``."""

    folder: bytes


class Chunk(Struct, frozen=True, array_like=True, gc=False):
    offset: Annotated[int, Meta(ge=PATCH, le=1 << 62)]
    name: Annotated[str, Meta(pattern=r"\A[0-9]+-[0-9a-f]{64}\Z")]
    """The chunk's file name: the number of the manifest that first stored it, and its SHA-256."""

    @property
    def number(self) -> int:
        return int(self.name.partition("-")[0])

    @property
    def digest(self) -> str:
        return self.name.partition("-")[2]


class Damage(Struct, frozen=True, gc=False):
    """What is wrong with a database that was already damaged when it was copied."""

    detail: str
    intact_at: _Time | None
    """The time of the last state in which the database passed SQLite's check, if any."""


class Entry(Struct, frozen=True, omit_defaults=True, gc=False):
    """A manifest's record of one file or subfolder.  Ranges without a chunk are sparse holes."""

    mode: Annotated[int, Meta(ge=0, le=0o177777)]
    size: _Count = 0
    modified_ns: int = 0
    chunks: tuple[Chunk, ...] = ()
    is_database: bool = False
    status: str = ""
    """The file's inode, size and times when it was copied, or "" to make the next pass copy it."""
    log: str = ""
    """For a database, a version string of its write-ahead log, or "" if the log was empty."""
    damage: Damage | None = None
    is_unchecked: bool = False
    """Whether the database could not be checked, as it needs an extension or a newer SQLite."""
    is_deleted: bool = False
    """Whether this independent file is deleted, but kept as a database may still refer to it."""
    checked_at: _Time | None = None
    """If SQLite's check was skipped for this database, the time of the last state that had one."""
    digest: str = ""
    """The checksum that the file must have after its patches are applied, or "" without patches."""

    @property
    def patches(self) -> list[Chunk]:
        return [each for each in self.chunks if each.offset == PATCH]

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.mode)


class Owner(NamedTuple):
    worker: str
    token: int
    lease: int


class Manifest(Struct, frozen=True, omit_defaults=True):
    backup: str
    vnode: int
    number: int
    owner: Owner
    time: _Time
    """When the pass had copied its last file.  The state has no write from after this time."""
    complete_at: _Time | None
    """When the last complete pass began, if any.  The state has every write from before then."""
    # It is always after the previous tenure's end.  Newly found damage in a database, or another
    # ``adopted_at``, also begins a tenure.
    owned_since: _Time
    """When this manifest's tenure began, which serves as the tenure's ID."""
    lost_files: int
    """How many of the previous tenure's files were missing when this tenure began."""
    entries: dict[str, Entry]
    stale: dict[str, str]
    """The files that could not be copied, with the reasons.  They keep any previous entry."""
    lag: float = 0.0
    """How many seconds the backup's own clock, by which states expire, was behind Unix time.  That
    clock stands still while no worker runs."""
    predecessors: dict[int, _Time | None] | None = None
    """The time of each earlier manifest that is still kept, by its number, so that readers can
    recognize strays.  Only a bucket needs this, so in a folder, it is normally None."""
    adopted_at: _Time = 0.0
    """An ID of the disk that wrote this: the time when it got its first sequence number, or 0."""
    is_renewal: bool = False
    """Whether no file has changed, and this manifest only replaces patches with whole chunks."""

    def follows(self, number: int, time: float) -> bool:
        """Return whether the manifest with ``number`` and ``time`` is in this one's history."""
        if number == self.number:
            return time == self.time
        if self.predecessors is None:
            return True
        return number in self.predecessors and self.predecessors[number] in (None, time)

    @property
    def moment(self) -> float:
        """The time by which a restore chooses this state.  It is never before its tenure began."""
        return max(self.time, self.owned_since)

    @property
    def damaged(self) -> dict[str, Damage]:
        return {name: entry.damage for name, entry in self.entries.items() if entry.damage}

    @property
    def files(self) -> set[str]:
        return {name for name, entry in self.entries.items() if not entry.is_folder}

    @property
    def chunks(self) -> set[str]:
        return {chunk.name for entry in self.entries.values() for chunk in entry.chunks}


class Pass(NamedTuple):
    """A complete pass: the manifest ``number`` has every write from before ``began``."""

    number: int
    began: _Time


class Progress(Struct, frozen=True):
    """A worker's progress record.  It shows that an unchanged vnode's manifest is still current."""

    backup: str
    worker: str
    passes: dict[int, Pass]
    interval: _Time = 0.0
    time: _Time = 0.0
    """When the record was written.  It shows that the worker runs, even if all passes fail."""
    lag: float = 0.0
    sequence: _Count = 0
    keeps_days: bool = False
    """Whether the worker keeps a state for each day, the oldest of which a full backup may drop."""

    @property
    def has_clock(self) -> bool:
        """Whether the record says when it was written, which those of early versions do not."""
        return bool(self.interval)


class DiskSequence(Struct, frozen=True):
    """The highest sequence number that a worker has used for one backup.  Its root keeps it."""

    worker: str
    number: _Count
    adopted_at: _Time
    """When the root got its first sequence number.  It serves as the disk's ID."""
    was_damaged: bool = False
    """Whether the sequence numbers had to start afresh, because their file was damaged."""
    is_explained: bool = False
    """Whether the root began without a sequence number for a known reason, such as a restore."""
    has_replaced_files: bool = False
    """Whether this disk has superseded a state that the same worker wrote from another disk."""
    overtaken_at: _Time | None = None
    """The time of the progress record that has revealed a clone of this disk, if one has."""


class _Sealed(Struct):
    sha256: str
    content: msgspec.Raw


def seal(record: Struct | dict[str, object]) -> bytes:
    content = msgspec.json.encode(record)
    return msgspec.json.encode(_Sealed(hashlib.sha256(content).hexdigest(), msgspec.Raw(content)))


def unseal[T](kind: type[T], data: bytes) -> T | None:
    """Decode a record that :func:`seal` has wrapped with a checksum.  Return None if damaged."""
    content = _intact_content(data)
    return None if content is None else decode(kind, content)


def _intact_content(data: bytes) -> bytes | None:
    sealed = decode(_Sealed, data)
    if sealed is None:
        return None
    content = bytes(sealed.content)
    return content if hashlib.sha256(content).hexdigest() == sealed.sha256 else None


def encode_name(path: str) -> str:
    """Percent-encode a path within a vnode's folder, because it need not be valid Unicode."""
    return quote(os.fsencode(path))


def decode_name(name: str) -> bytes:
    return unquote_to_bytes(name)


def path_of(name: str) -> str:
    return os.fsdecode(decode_name(name))


# -- files -----------------------------------------------------------------------------------------

HEADER_NAME = "backup.json"
_NUMBERED = re.compile(r"([0-9]+)(?:(\.json)|(-[0-9a-f]{64})|-\w+\.tmp)")
_PROGRESS = re.compile(r"worker-.*\.json")


class _Format(Struct):
    format: int


def read_header(store: Store) -> Header | None:
    """Return the backup's header, or None if the store exists but has no backup."""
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
    """An empty object in a bucket, which pruning deletes before it deletes any manifest.

    While it exists, nothing has been pruned since it was stored, so a new manifest is no stray.
    Testing for it is cheaper than listing a large vnode after each pass.
    """

    name: str
    stored_at: float
    """When the bucket stored this marker object, to tell it from one that a late PUT recreates."""


class Listed(NamedTuple):
    """The names in a vnode's folder in the backup: its manifests, chunks and temporary files."""

    manifests: list[int]
    chunks: dict[str, int]  # the number of the manifest that each was stored for
    staged: dict[str, int]  # likewise
    length: int = 0  # how many names the store has returned
    fence: Fence | None = None
    """A marker object whose existence proves that nothing was pruned since this listing."""

    @property
    def newest(self) -> int:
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
        """Delete these files from the vnode's folder in the backup, in parallel."""
        # Staged ones go first, so that no paused worker can publish them.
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
        """Return a manifest.  Raises DamagedBackup, or FileNotFoundError if it was pruned."""
        path = self.manifest_path(number)
        content = _intact_content(self.store.read(self._name_of(manifest_name(number))))
        if content is None:
            raise DamagedBackup(f"the manifest {shown(path)} is damaged")
        if (manifest := decode(Manifest, content)) is None:
            raise NewerManifest(path, number)
        expected = self.backup.header.id, self.vnode, number
        if (manifest.backup, manifest.vnode, manifest.number) != expected:
            raise DamagedBackup(f"the manifest {shown(path)} belongs to another backup or place")
        return manifest

    def read_chunk(self, chunk: Chunk) -> bytes:
        """Return a chunk's data.  Raises DamagedBackup, or BackupError for an I/O error."""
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
        """Write a worker's progress record, adding the vnodes that only ``previous`` lists."""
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
    """Return the time before which a manifest has every write, or None if that is unknown."""
    # A pass that came before a complete manifest can look later only through a wrong clock.
    lowest = 1 if manifest.stale else manifest.number
    latest = max((it for it in passes if lowest <= it.number <= manifest.number), default=None)
    times = (manifest.complete_at, None if latest is None else latest.began)
    return max((each for each in times if each is not None), default=None)
