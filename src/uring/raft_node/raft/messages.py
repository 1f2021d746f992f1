"""The messages that the core takes and sends.

``to`` and ``from_`` are node ids.  ``term`` is the sender's term, or 0 for messages that are local
or forwarded (ReadIndex, TransferLeader).
"""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct

from uring.raft_node.raft.types import Entry, Snapshot


class _Envelope(Struct, frozen=True, kw_only=True):
    to: int
    from_: int
    term: int = 0


class Append(_Envelope, frozen=True, kw_only=True):
    """AppendEntries (figure 2); ``prev_index`` and ``prev_term`` precede the first entry.

    A probe has the checksum of the log up to there (see :mod:`uring.raft_node.raft.divergence`).
    """

    prev_index: int
    prev_term: int
    entries: tuple[Entry, ...] = ()
    commit: int = 0
    prev_checksum: int = 0


class AppendResponse(_Envelope, frozen=True, kw_only=True):
    """The result of an Append: ``index`` is the last matching index, or the rejected one.

    A rejection has the last place where the logs may agree (``hint_index``, ``hint_term``).  An
    acknowledgement of entries that the leader has not sent has their ``checksum``.
    """

    index: int
    reject: bool = False
    hint_index: int = 0
    hint_term: int = 0
    commit: int = 0
    checksum: int = 0


class Vote(_Envelope, frozen=True, kw_only=True):
    """RequestVote (figure 2); ``transfer`` is set if the leader asked for the campaign.

    A PreVote (``pre``) changes no term; its ``term`` is the sender's next term (thesis 9.6).
    """

    last_index: int
    last_term: int
    pre: bool = False
    transfer: bool = False


class VoteResponse(_Envelope, frozen=True, kw_only=True):
    """The result of a Vote; ``term`` is that of the request if the vote is granted.

    A rejection has the index and term of the last entry that its sender knows to be committed.
    """

    pre: bool = False
    reject: bool = False
    commit: int = 0
    commit_term: int = 0


class Heartbeat(_Envelope, frozen=True, kw_only=True):
    """``commit`` never exceeds the receiver's matching index; ``context`` identifies a read.

    ``disputed`` is an entry that the receiver has committed, and that the leader does not have.
    """

    commit: int = 0
    context: bytes = b""
    disputed: int = 0


class HeartbeatResponse(_Envelope, frozen=True, kw_only=True):
    """The response to a Heartbeat, with its ``context``, and the sender's commit index."""

    context: bytes = b""
    committed: int = 0


class InstallSnapshot(_Envelope, frozen=True, kw_only=True):
    """The follower needs entries that the leader's log no longer has (figure 13)."""

    snapshot: Snapshot


class ReadIndex(_Envelope, frozen=True, kw_only=True):
    """A request for a read index (thesis 6.4); ``context`` identifies it."""

    context: bytes


class ReadIndexResponse(_Envelope, frozen=True, kw_only=True):
    """The read identified by ``context`` can be answered when ``index`` is applied."""

    index: int
    context: bytes


class TransferLeader(_Envelope, frozen=True, kw_only=True):
    """A request to transfer leadership to ``from_`` (thesis 3.10)."""


class TimeoutNow(_Envelope, frozen=True, kw_only=True):
    """The leader asks the receiver to campaign at once (thesis 3.10)."""


Message: TypeAlias = (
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
"""The messages between nodes."""


class StorageAppendResponse(Struct, frozen=True, kw_only=True):
    """A StorageAppend, and all before it, are durable.

    ``index`` and ``log_term`` are those of the last entry of the log at that time (0 if there is
    nothing to acknowledge).  A response of an earlier ``term`` acknowledges no entries, since a
    pending write may have overwritten them.
    """

    to: int
    term: int
    index: int = 0
    log_term: int = 0
    snapshot: Snapshot | None = None


class StorageApplyResponse(Struct, frozen=True, kw_only=True):
    """The entries of a StorageApply are applied; ``size`` is theirs for limits."""

    to: int
    entries: tuple[Entry, ...]
    size: int = 0
    term: int = 0


AnyMessage: TypeAlias = Message | StorageAppendResponse | StorageApplyResponse
"""The messages that a core takes, including those of the local storage."""
