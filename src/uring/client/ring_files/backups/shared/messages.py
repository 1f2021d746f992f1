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
    """The unique IDs that the ring has had.  A backup with none of them is another ring's."""
    cluster: str = ""
    was_restored: bool = False
    """Whether the ring has ever belonged to another cluster."""
    peer_ids: frozenset[str] = frozenset()
    """The IDs of the backups that the ring's other workers report."""
    unknown: list[int] = []
    """The vnodes for which the worker asks up to what time they are backed up."""
    owners: dict[int, Owner] = {}
    """The worker, token and lease under which each of this worker's vnodes is served."""
    peer: str = ""
    """Another worker whose sequence number the child should read from the backup, or ""."""
    may_skip: dict[int, list[str]] = {}
    """The vnodes that the child should test for changes, each with its memory-mapped files."""


class Opened(Message, frozen=True):
    id: str
    complete_at: dict[int, float]
    """For each vnode that the worker has asked about, the Unix time up to which it is backed up."""
    is_local: bool = False
    """Whether the backup is on the same file system as the storage's root."""
    unprunable: str = ""
    """Why the bucket refuses deletions, so that it cannot be pruned, or ""."""
    peer_sequence: int | None = None
    """The sequence number of the other worker that was asked about: 0 if none, None if unread."""
    unchanged: dict[int, int] = {}
    """The vnodes that need no pass in this round, each with its newest manifest's number."""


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
    """Whether the vnode's last manifest failed to publish, but may still appear by a late PUT."""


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
    """Asks the child for the backup's header.  The reply is :class:`Identified`."""


class Identified(Message, frozen=True):
    header: Header | None


class Download(Message, frozen=True):
    """Asks the child to download a vnode's files from the backup.  The reply is :class:`Done`."""

    ring: str
    lineages: frozenset[int]
    """The unique IDs that the ring has had.  A backup with none of them is another ring's."""
    load: Load
    upcoming: list[Load]
    """The vnodes that the worker will load next, which the child may download in advance."""
    patterns: Patterns = Patterns()
    """The worker's ``backup_exclude`` and ``backup_independent``.  A rollback skips the former."""


class CheckUnlocked(Message, frozen=True):
    """Asks the child to verify that no process has locked these files of a vnode."""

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
    """Whether the child has rejected an order permanently, so that a retry would not help."""

    def as_error(self) -> BackupError:
        if self.is_refusal:
            return LoadRefused(self.reason)
        return CopiedDisk(self.reason, self.steps) if self.steps else BackupError(self.reason)


class Working(Message, frozen=True):
    """A heartbeat, which the child sends while it works on a request, to show it is not hanging."""

    holds_database: bool
    """Whether the child has a database's lock.  The worker then kills it sooner if it hangs."""


class Locking(Message, frozen=True):
    """Sent before the child locks a busy database, so the worker can warn even if it then hangs."""

    path: str


Request = Open | Stage | Publish | Flush | StoreProgress | Identify | Download | CheckUnlocked
Reply = Identified | Opened | Staged | Published | Done | Failed | Working | Locking
