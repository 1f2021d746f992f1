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
    """The ring's name."""
    size: int
    """The ring's number of vnodes."""
    worker: str
    """This worker's name."""
    interval: float
    """The seconds between two rounds."""
    patterns: Patterns
    """The worker's ``backup_exclude`` and ``backup_independent``."""
    lineages: frozenset[int] = frozenset()
    """The IDs by which the ring is known.  The backup's header must have one of them."""
    cluster: str = ""
    """The ID of the cluster in which the ring is now."""
    was_restored: bool = False
    """Whether the ring has ever belonged to another cluster."""
    peer_ids: frozenset[str] = frozenset()
    """The IDs of the backups that the ring's other workers report."""
    unknown: list[int] = []
    """The vnodes whose backup's age the worker does not know yet, and wants to be told."""
    owners: dict[int, Owner] = {}
    """Each served vnode's owner, so that the child can read their manifests in parallel."""
    peer: str = ""
    """Another worker whose sequence number the child should read from the backup, or ""."""
    may_skip: dict[int, list[str]] = {}
    """The vnodes that need no pass if they are unchanged, each with the worker's mapped files."""


class Opened(Message, frozen=True):
    id: str
    """The backup's ID, from its header."""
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
    """The number of the vnode to back up."""
    owner: Owner
    """The worker, token and lease that the new manifest records."""
    began: float
    """The Unix time at which the pass began.  A complete pass has all earlier writes."""
    began_empty: bool
    """Whether the served vnode's folder was missing and was created, so its files were lost."""
    mapped: list[str]
    """The files that the worker has mapped for writing.  Their timestamps can miss a change."""
    is_in_doubt: bool = False
    """Whether the vnode's last manifest has failed to be published, but could still appear."""


class Staged(Message, frozen=True):
    number: int
    """The number of the manifest that lists the vnode's files."""
    is_new: bool
    """Whether the manifest must be published.  If nothing has changed, it exists already."""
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
    """The backup's header, or None if the store has no backup."""


class Download(Message, frozen=True):
    """Downloads a vnode's files for a swap, and needs no Open.  The reply is :class:`Done`."""

    ring: str
    """The ring's name, which the backup's header must have."""
    lineages: frozenset[int]
    """The IDs by which the ring is known.  The backup's header must have one of them."""
    load: Load
    """The vnode, and the order that says which state to load."""
    upcoming: list[Load]
    """The loads that will follow, which the child may download in advance."""
    patterns: Patterns = Patterns()
    """The worker's patterns.  A rollback leaves the excluded files alone."""


class CheckUnlocked(Message, frozen=True):
    """Fails if a process has a lock on one of a vnode's files.  The reply is :class:`Done`."""

    vnode: int
    """The vnode in whose folder the files are."""
    names: list[str]
    """The files' paths within the vnode's folder, percent-encoded."""


class Done(Message, frozen=True):
    warning: str = ""
    """A fault that has not failed a pass, for the worker's log, or ""."""
    sequence: int = 0
    """The sequence number of the progress record that was written, or 0."""
    notice: str = ""
    """A message that says why a clone of the disk could go unnoticed, or ""."""


class Failed(Message, frozen=True):
    reason: str
    """The error's message."""
    steps: tuple[str, ...] = ()
    """The commands that an operator can choose from, if a clone of the disk was noticed."""
    is_refusal: bool = False
    """Whether an order cannot be carried out, so that retrying it would not help."""

    def as_error(self) -> BackupError:
        if self.is_refusal:
            return LoadRefused(self.reason)
        return CopiedDisk(self.reason, self.steps) if self.steps else BackupError(self.reason)


class Working(Message, frozen=True):
    """Precedes a reply any number of times, to show that the child makes progress."""

    holds_database: bool
    """Whether the child has a database's lock.  The worker then kills it sooner if it hangs."""


class Locking(Message, frozen=True):
    """Says that the child will lock a database, so the worker can warn even if it kills it."""

    path: str
    """The database's path within the root."""


Request = Open | Stage | Publish | Flush | StoreProgress | Identify | Download | CheckUnlocked
Reply = Identified | Opened | Staged | Published | Done | Failed | Working | Locking
