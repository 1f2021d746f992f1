"""The records of a backup.  Later releases must be able to read them."""

from __future__ import annotations

import hashlib
import os
import stat
from typing import Annotated, NamedTuple, TypeAlias, TypeVar
from urllib.parse import quote, unquote_to_bytes

import msgspec
from msgspec import Meta, Struct

from uring.core.recipes.rings import RunLength
from uring.core.recipes.stored_json import decode

T = TypeVar("T")
FORMAT = 1
CHUNK_BYTES = 1 << 20
TENURE_GAP_SECONDS = 0.002
"""Lets a ``--before`` in milliseconds separate two tenures, whatever their workers' clocks say."""
PROGRESS_SECONDS = 10.0
"""How often a long pass writes its progress, to show others that the backup is in use."""

_Count: TypeAlias = Annotated[int, Meta(ge=0, le=1 << 62)]
_Time: TypeAlias = Annotated[float, Meta(ge=0, le=1e11)]


class Header(Struct, frozen=True):
    """Identifies a backup and its ring."""

    format: int
    id: Annotated[str, Meta(max_length=64)]
    ring: str
    size: RunLength
    lineages: frozenset[int]
    cluster: str = ""
    """The *claim*: the ID of the only cluster that may write to the backup.  0.13.0 has none."""


class Chunk(Struct, frozen=True, array_like=True, gc=False):
    offset: _Count
    name: Annotated[str, Meta(pattern=r"\A[0-9]+-[0-9a-f]{64}\Z")]
    """The number of the manifest for which it was first stored, and the SHA-256 of its content."""

    @property
    def digest(self) -> str:
        return self.name.partition("-")[2]


class Damage(Struct, frozen=True, gc=False):
    """What is wrong with a database that was already damaged when it was copied."""

    detail: str
    intact_at: _Time | None
    """The moment of the last manifest in which a check has found no damage, if any."""


class Entry(Struct, frozen=True, omit_defaults=True, gc=False):
    """A file or a subfolder.  The parts of a file that no chunk covers are holes."""

    mode: Annotated[int, Meta(ge=0, le=0o177777)]
    size: _Count = 0
    modified_ns: int = 0
    chunks: tuple[Chunk, ...] = ()
    is_database: bool = False
    status: str = ""
    """The live file's status before the copy.  It is empty if a change could leave it equal."""
    log: str = ""
    """The same for a database's write-ahead log, if that has any content."""
    damage: Damage | None = None
    is_unchecked: bool = False
    """Whether checking the database would need an extension, or a newer SQLite."""
    is_deleted: bool = False
    """Whether this independent file stays only because a database may still refer to it."""
    checked_at: _Time | None = None
    """The moment of the database's last checked state, if only its log has been read since."""

    @property
    def is_folder(self) -> bool:
        return stat.S_ISDIR(self.mode)


class Owner(NamedTuple):
    worker: str
    token: int
    lease: int


class Manifest(Struct, frozen=True, omit_defaults=True):
    """All files of one vnode."""

    backup: str
    vnode: int
    number: int
    owner: Owner
    time: _Time
    """When the last file was copied.  The manifest has no later write."""
    complete_at: _Time | None
    """When the last complete pass began, if any.  The manifest has every earlier write."""
    owned_since: _Time
    """Identifies the tenure, which lasts while the vnode keeps its worker, token and folder.

    It is the time of the tenure's first manifest, but always later than that of the one before.
    A newly damaged database, or another ``adopted_at``, also begins a tenure.
    """
    lost_files: int
    """How many files of the previous tenure's last manifest this tenure has begun without."""
    entries: dict[str, Entry]
    stale: dict[str, str]
    """Why each file could not be copied.  It has its previous entry, or none."""
    lag: float = 0.0
    """How far the :class:`BackupClock` was behind ``time``."""
    predecessors: dict[int, _Time | None] | None = None
    """In a bucket, the numbers of the earlier manifests, with their times if those are known."""
    adopted_at: _Time = 0.0
    """That of the owner's :class:`DiskSequence`, or 0 if it had none."""

    def follows(self, number: int, time: float) -> bool:
        """Return False for a *stray*, which a late PUT has created under a pruned number."""
        if number == self.number:
            return time == self.time
        if self.predecessors is None:
            return True
        return number in self.predecessors and self.predecessors[number] in (None, time)

    @property
    def moment(self) -> float:
        """Any later ``--before`` can choose this manifest."""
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
    """A worker's last complete pass of each vnode.  An idle vnode gets no new manifest."""

    backup: str
    worker: str
    passes: dict[int, Pass]
    interval: _Time = 0.0
    time: _Time = 0.0
    """When the record was written.  It shows that the worker runs, even if all passes fail."""
    lag: float = 0.0
    sequence: _Count = 0
    """See ``child/sequence.py``.  Releases before 0.16.0 have none."""

    @property
    def is_of_0_13(self) -> bool:
        return not self.interval


class DiskSequence(Struct, frozen=True):
    """The highest sequence number that a worker has used for one backup.  Its root keeps it."""

    worker: str
    number: _Count
    adopted_at: _Time
    """When the root had no number, and took the backup's.  It identifies the series of numbers."""
    was_damaged: bool = False
    """Whether that was because this record was damaged."""
    is_explained: bool = False
    """Whether that followed a restore, or an operator's choice after a refusal."""
    has_replaced_files: bool = False
    """Whether the root has since continued a vnode that another series had backed up."""
    overtaken_at: _Time | None = None
    """The time of the record that has proven another copy of the disk, if one has."""


class _Sealed(Struct):
    sha256: str
    content: msgspec.Raw


def seal(record: Struct | dict[str, object]) -> bytes:
    content = msgspec.json.encode(record)
    return msgspec.json.encode(_Sealed(hashlib.sha256(content).hexdigest(), msgspec.Raw(content)))


def unseal(kind: type[T], data: bytes) -> T | None:
    """Return None if the record is damaged."""
    sealed = decode(_Sealed, data)
    if sealed is None:
        return None
    content = bytes(sealed.content)
    return decode(kind, content) if hashlib.sha256(content).hexdigest() == sealed.sha256 else None


def encode_name(path: str) -> str:
    """Percent-encode a path within a vnode's folder, because it need not be valid Unicode."""
    return quote(os.fsencode(path))


def decode_name(name: str) -> bytes:
    return unquote_to_bytes(name)
