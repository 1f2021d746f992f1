"""The messages between a worker and its backup's child process.  Each is one line of JSON.

After an upgrade, a running worker talks to a child of the new release.  So keep the classes' names,
which are the messages' tags, and give each new field a default.
"""

from typing import TypeAlias

import msgspec

from uring.client.named_rings.errors import BackupError, CopiedDisk, LoadRefused
from uring.client.named_rings.storage import Load
from uring.client.ring_files.backups.shared.format import Header, Owner, Pass
from uring.client.ring_files.backups.shared.options import Patterns


class Message(msgspec.Struct, frozen=True, tag=True):
    def encode(self) -> bytes:
        return msgspec.json.encode(self) + b"\n"


class Open(Message, frozen=True):
    """Begins a round.  The reply is :class:`Opened`."""

    ring: str
    size: int
    worker: str
    interval: float
    patterns: Patterns
    lineages: frozenset[int] = frozenset()
    cluster: str = ""
    was_restored: bool = False
    """Whether the ring has ever belonged to another cluster."""
    peer_ids: frozenset[str] = frozenset()
    """The IDs of the backups that the ring's other workers report."""
    unknown: list[int] = []
    """The vnodes for which the worker does not know the age of the backup."""
    owners: dict[int, Owner] = {}
    """The served vnodes, so that the child can prepare their passes in parallel."""
    peer: str = ""
    """The worker whose progress record is compared with its reports, if any."""


class Opened(Message, frozen=True):
    id: str
    complete_at: dict[int, float]
    is_local: bool = False
    """Whether the backup is on the same file system as the storage's root."""
    unprunable: str = ""
    """Why nothing can be deleted from the backup, if that is so."""
    peer_sequence: int | None = None
    """The number in the peer's record, 0 without a record, or None if it cannot be read."""


class Stage(Message, frozen=True):
    """Copies a vnode, but does not publish the manifest.  The reply is :class:`Staged`."""

    vnode: int
    owner: Owner
    began: float
    began_empty: bool
    """Whether the vnode's folder is new, as after an abandon or a mistaken deletion."""
    mapped: list[str]
    """The names of the files that the worker can change through a mapping."""
    is_in_doubt: bool = False
    """Whether the vnode's last manifest has failed to be published, but could still appear."""


class Staged(Message, frozen=True):
    number: int
    is_new: bool
    """False if the manifest with that number exists, because nothing has changed."""
    stale: str
    """Why the pass is incomplete, if it is."""
    damage: str
    """Names a damaged database, if there is one."""


class Publish(Message, frozen=True):
    """Begins to publish the manifest that was staged last.  The reply is :class:`Published`."""


class Flush(Message, frozen=True):
    """Waits until nothing is being published.  The reply is :class:`Published`."""


class Published(Message, frozen=True):
    outcomes: dict[int, str]
    """For each vnode whose publishing has ended since the last such reply: its error, or ""."""


class StoreProgress(Message, frozen=True):
    """The reply is :class:`Done`."""

    passes: dict[int, Pass]


class Identify(Message, frozen=True):
    """Only reads the backup, and needs no :class:`Open`.  The reply is :class:`Identified`."""


class Identified(Message, frozen=True):
    header: Header | None


class Download(Message, frozen=True):
    """Fills a prepared swap, and needs no :class:`Open`.  The reply is :class:`Done`."""

    ring: str
    lineages: frozenset[int]
    load: Load
    upcoming: list[Load]
    patterns: Patterns = Patterns()


class CheckUnlocked(Message, frozen=True):
    """Fails if a process has a lock on one of a vnode's files.  The reply is :class:`Done`."""

    vnode: int
    names: list[str]


class Done(Message, frozen=True):
    warning: str = ""
    sequence: int = 0
    """The number of the progress record that was stored, if any."""
    notice: str = ""
    """Why a copy of the disk could go unnoticed, or could have, if that is so."""


class Failed(Message, frozen=True):
    reason: str
    steps: tuple[str, ...] = ()
    """The ways out, if the error is a :class:`CopiedDisk`."""
    is_refusal: bool = False

    def as_error(self) -> BackupError:
        if self.is_refusal:
            return LoadRefused(self.reason)
        return CopiedDisk(self.reason, self.steps) if self.steps else BackupError(self.reason)


class Working(Message, frozen=True):
    """Precedes a reply any number of times, to show that the child makes progress."""

    holds_database: bool


class Locking(Message, frozen=True):
    """Precedes the last resort for a database, so that it is named even if the child is killed."""

    path: str


Request: TypeAlias = (
    Open | Stage | Publish | Flush | StoreProgress | Identify | Download | CheckUnlocked
)
Reply: TypeAlias = Identified | Opened | Staged | Published | Done | Failed | Working | Locking
