"""The messages between a worker and its backup's child process.  Each is one line of JSON.

After an upgrade, a running worker talks to a child of the new release.  So keep the classes' names,
which are the messages' tags, and give each new field a default.
"""

import msgspec

from uring.client.named_rings.errors import BackupError, CopiedDisk, LoadRefused
from uring.client.named_rings.storage import Load
from uring.client.ring_files.backups.shared.format import Header, Owner, Pass
from uring.client.ring_files.backups.shared.options import Patterns


class Message(msgspec.Struct, frozen=True, tag=True):
    def encode(self) -> bytes:
        return msgspec.json.encode(self) + b"\n"


class Open(Message, frozen=True):
    """Begins a round: the child checks that it may write to the backup, and replies Opened."""

    ring: str
    size: int
    worker: str
    interval: float
    patterns: Patterns
    lineages: frozenset[int] = frozenset()
    """The IDs by which the ring is known.  The backup's header must have one of them."""
    cluster: str = ""
    was_restored: bool = False
    """Whether the ring has ever belonged to another cluster."""
    peer_ids: frozenset[str] = frozenset()
    """The IDs of the backups that the ring's other workers report."""
    unknown: list[int] = []
    """The vnodes for which the worker asks up to what time they are backed up."""
    owners: dict[int, Owner] = {}
    """Each served vnode's owner, so that the child can read their manifests in parallel."""
    peer: str = ""
    """Another worker whose sequence number the child should read from the backup, or ""."""
    may_skip: dict[int, list[str]] = {}
    """The vnodes that need no pass if unchanged, each with its files that are memory-mapped."""


class Opened(Message, frozen=True):
    id: str
    complete_at: dict[int, float]
    """For the vnodes of ``Open.unknown``, the Unix time up to which they are backed up."""
    is_local: bool = False
    """Whether the backup is on the same file system as the storage's root."""
    unprunable: str = ""
    """Why the bucket refuses deletions, so that it cannot be pruned, or ""."""
    peer_sequence: int | None = None
    """The sequence number of ``Open.peer``, 0 if it has none, or None if it cannot be read."""
    unchanged: dict[int, int] = {}
    """The unchanged vnodes of ``Open.may_skip``, each with its newest manifest's number."""


class Stage(Message, frozen=True):
    """Runs a pass, up to but not including its publishing.  The reply is :class:`Staged`."""

    vnode: int
    owner: Owner
    began: float
    """The Unix time at which the pass began.  If complete, it covers all writes before then."""
    began_empty: bool
    """Whether the vnode has lost its files: its folder went missing while it was served."""
    mapped: list[str]
    """The files that the worker has mapped for writing.  Their timestamps can miss a change."""
    is_in_doubt: bool = False
    """Whether publishing the vnode's last manifest has failed, though a late PUT may create it."""


class Staged(Message, frozen=True):
    number: int
    is_new: bool
    """Whether a new manifest awaits publishing.  If False, the previous one is still current."""
    stale: str
    """The first file that could not be copied, with the reason, or ""."""
    damage: str
    """A message about a database that is damaged on the worker's disk, or ""."""


class Publish(Message, frozen=True):
    """Begins to publish the manifest that was staged last.  The reply is :class:`Published`."""


class Flush(Message, frozen=True):
    """Waits until every :class:`Publish` has finished.  The reply is :class:`Published`."""


class Published(Message, frozen=True):
    outcomes: dict[int, str]
    """The vnodes whose publishing has finished since the last reply, each with its error or ""."""


class StoreProgress(Message, frozen=True):
    """Writes the worker's progress record.  The reply is :class:`Done`."""

    passes: dict[int, Pass]
    """The complete passes since the previous progress record, by vnode."""


class Identify(Message, frozen=True):
    """Reads the backup's header, and needs no :class:`Open`.  The reply is :class:`Identified`."""


class Identified(Message, frozen=True):
    header: Header | None


class Download(Message, frozen=True):
    """Downloads a vnode's files for a swap, and needs no Open.  The reply is :class:`Done`."""

    ring: str
    lineages: frozenset[int]
    """The IDs by which the ring is known.  The backup's header must have one of them."""
    load: Load
    upcoming: list[Load]
    """The loads that will follow, which the child may download in advance."""
    patterns: Patterns = Patterns()
    """The worker's patterns.  A rollback leaves the excluded files alone."""


class CheckUnlocked(Message, frozen=True):
    """Fails if a process has a lock on one of a vnode's files.  The reply is :class:`Done`."""

    vnode: int
    names: list[str]


class Done(Message, frozen=True):
    warning: str = ""
    """An error that did not make a pass fail, for the worker's log, or ""."""
    sequence: int = 0
    notice: str = ""
    """A message that says why a clone of the disk could go unnoticed, or ""."""


class Failed(Message, frozen=True):
    reason: str
    steps: tuple[str, ...] = ()
    """The commands that an operator can choose from, if a clone of the disk was noticed."""
    is_refusal: bool = False
    """Whether the request was for an order that is refused for good, so a retry would not help."""

    def as_error(self) -> BackupError:
        if self.is_refusal:
            return LoadRefused(self.reason)
        return CopiedDisk(self.reason, self.steps) if self.steps else BackupError(self.reason)


class Working(Message, frozen=True):
    """Precedes a reply any number of times, to show that the child makes progress."""

    holds_database: bool
    """Whether the child has a database's lock.  The worker then kills it sooner if it hangs."""


class Locking(Message, frozen=True):
    """Sent before the child locks a busy database, so the worker can warn even if it then hangs."""

    path: str


Request = Open | Stage | Publish | Flush | StoreProgress | Identify | Download | CheckUnlocked
Reply = Identified | Opened | Staged | Published | Done | Failed | Working | Locking
