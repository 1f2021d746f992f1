"""The messages that the Raft core receives and sends.

``to`` and ``from_`` are node ids.  ``term`` is the sender's term, or 0 for messages that are local
or forwarded (ReadIndex, TransferLeader).
"""

from msgspec import Struct

from uring.raft_node.raft.types import Entry, Snapshot


class _Envelope(Struct, frozen=True, kw_only=True):
    to: int
    from_: int
    term: int = 0


class Append(_Envelope, frozen=True, kw_only=True):
    """The AppendEntries request (paper, figure 2).

    ``prev_index`` and ``prev_term`` identify the entry just before ``entries``.  While the leader
    is probing for the point where the logs match, it also sends ``prev_checksum``, so that the
    follower can detect different data at that point (see :mod:`uring.raft_node.raft.divergence`).
    """

    prev_index: int
    prev_term: int
    entries: tuple[Entry, ...] = ()
    commit: int = 0
    prev_checksum: int = 0


class AppendResponse(_Envelope, frozen=True, kw_only=True):
    """A follower's response to an Append.

    On success, ``index`` is the last index at which the follower's log matches the leader's.  If
    the Append started before the follower's commit index, the follower acknowledges that index
    instead, and adds a ``checksum`` so that the leader can verify that the logs match there.

    On rejection, ``index`` is the Append's ``prev_index``.  ``hint_index`` and ``hint_term`` then
    identify the last entry at which the logs could still match.
    """

    index: int
    reject: bool = False
    hint_index: int = 0
    hint_term: int = 0
    commit: int = 0
    checksum: int = 0


class Vote(_Envelope, frozen=True, kw_only=True):
    """The RequestVote request (paper, figure 2).

    ``transfer`` is set if the election is part of a leadership transfer.  ``pre`` marks a PreVote,
    which only asks whether the sender could win (thesis 9.6).  A PreVote changes no node's term.
    Its ``term`` is the term that the sender would campaign in.
    """

    last_index: int
    last_term: int
    pre: bool = False
    transfer: bool = False


class VoteResponse(_Envelope, frozen=True, kw_only=True):
    """The response to a Vote.  If the vote is granted, ``term`` is the request's term.

    In a rejection, ``commit`` and ``commit_term`` identify the last entry that the voter knows to
    be committed.
    """

    pre: bool = False
    reject: bool = False
    commit: int = 0
    commit_term: int = 0


class Heartbeat(_Envelope, frozen=True, kw_only=True):
    """The leader's periodic message to a follower.

    ``commit`` is the leader's commit index, capped at the last index that the follower has
    acknowledged.  ``context`` identifies the reads that wait for this round of heartbeats.
    ``disputed``, if nonzero, is the index of an entry that the follower has committed but the
    leader does not have.
    """

    commit: int = 0
    context: bytes = b""
    disputed: int = 0


class HeartbeatResponse(_Envelope, frozen=True, kw_only=True):
    """The response to a Heartbeat.  It echoes ``context`` and adds the follower's commit index."""

    context: bytes = b""
    committed: int = 0


class InstallSnapshot(_Envelope, frozen=True, kw_only=True):
    """A snapshot for a follower that needs entries the leader has compacted (figure 13)."""

    snapshot: Snapshot


class ReadIndex(_Envelope, frozen=True, kw_only=True):
    """A request for the log index at which a linearizable read is safe (thesis 6.4).

    ``context`` identifies the read, and is echoed in the response.
    """

    context: bytes


class ReadIndexResponse(_Envelope, frozen=True, kw_only=True):
    """The leader's response to a ReadIndex: serve the read once ``index`` has been applied."""

    index: int
    context: bytes


class TransferLeader(_Envelope, frozen=True, kw_only=True):
    """A request to transfer leadership to ``from_`` (thesis 3.10)."""


class TimeoutNow(_Envelope, frozen=True, kw_only=True):
    """The leader's request that the receiver start an election immediately (thesis 3.10)."""


Message = (
    Append
    | AppendResponse
    | Vote
    | VoteResponse
    | Heartbeat
    | HeartbeatResponse
    | InstallSnapshot
    | ReadIndex
    | ReadIndexResponse
    | TransferLeader
    | TimeoutNow
)
"""Any message that is sent between nodes."""


class StorageAppendResponse(Struct, frozen=True, kw_only=True):
    """A local message that reports that a StorageAppend and all earlier ones are durable.

    ``index`` and ``log_term`` identify the log's last entry at the time the write was requested, or
    are 0 if there are no entries to acknowledge.  ``term`` is the node's term at that time.  If the
    term has changed since, the Raft core does not mark the entries as durable, because a write that
    is still pending may overwrite them.
    """

    to: int
    term: int
    index: int = 0
    log_term: int = 0
    snapshot: Snapshot | None = None


class StorageApplyResponse(Struct, frozen=True, kw_only=True):
    """A local message that reports that the entries of a StorageApply have been applied.

    ``size`` is the entries' size in bytes, as counted against ``max_committed_bytes_per_ready``.
    """

    to: int
    entries: tuple[Entry, ...]
    size: int = 0
    term: int = 0


type AnyMessage = Message | StorageAppendResponse | StorageApplyResponse
"""Any message that the Raft core accepts, whether from a peer or from the local storage."""
