"""The messages between nodes that are not part of Raft (see :mod:`uring.raft_node.raft.messages`).

The modules of the sender and of the handler are in :mod:`uring.raft_node`:

==============  =================================  =============================================
message         sender                             handler
==============  =================================  =============================================
Forward         any node: node                     leader: node
ForwardRefused  leader: node, serving              sender of the Forward or ReadIndex: node
AdminRequest    any node: membership               leader: membership
AdminReply      leader: membership, serving        sender of the AdminRequest: membership
Announce        any node: membership               leader: membership
SnapshotChunk   leader: snapshot_transfer          follower: snapshot_transfer
SnapshotAck     follower: snapshot_transfer        leader: snapshot_transfer
Report          any node: health                   any node: health
LeaseTime...    any node, leader: time_to_live     leader, any node: time_to_live
Renewal...      any node, leader: renewals         leader, any node: renewals
==============  =================================  =============================================
"""

from __future__ import annotations

from typing import TypeAlias

from msgspec import Struct


class _Addressed(Struct, frozen=True, kw_only=True):
    to: int
    from_: int


class Forward(_Addressed, frozen=True, kw_only=True):
    """A batch of commands for the leader to propose; ``sequence`` identifies it at the sender."""

    sequence: int
    batch: bytes


class ForwardRefused(_Addressed, frozen=True, kw_only=True):
    """The leader has not proposed a batch, or if ``sequence`` is 0, not processed a read index.

    ``code`` is that of the error in :mod:`uring.errors`.
    """

    sequence: int
    code: str
    detail: str


class AdminRequest(_Addressed, frozen=True, kw_only=True):
    """A requested membership change; it is repeated until the change is complete.

    ``age`` is the time in microseconds since the client's request.  ``confirm`` asks for an
    AdminReply also if the change succeeds.  The last two fields are those of the client's call, if
    it has a stamp.
    """

    action: str
    node_id: int
    address: str
    age: int = 0
    confirm: bool = False
    idempotency_key: str = ""
    stamp: int = 0


class AdminReply(_Addressed, frozen=True, kw_only=True):
    """The result of a membership change.

    ``code`` is that of the error in :mod:`uring.errors`, or empty if the change is in force.
    """

    action: str
    node_id: int
    code: str
    detail: str


class Announce(_Addressed, frozen=True, kw_only=True):
    """The address of a node that has connected to the sender."""

    node_id: int
    address: str
    instance: bytes


class SnapshotChunk(_Addressed, frozen=True, kw_only=True):
    """A part of the snapshot at log ``index``, sent by the leader of ``term``.

    ``position`` is where it starts (empty for the first chunk).  ``header`` is the message of the
    core.  The last chunk also has the totals of the snapshot: ``count`` records, ``length`` bytes
    and their ``digest``.

    A large chunk is sent in parts, if the follower accepts them.  ``data`` then begins at
    ``offset`` in the chunk, and ``more`` tells whether another part follows.
    """

    term: int
    index: int
    position: bytes
    data: bytes
    last: bool
    header: bytes
    count: int
    length: int
    digest: bytes
    offset: int = 0
    more: bool = False


class SnapshotAck(_Addressed, frozen=True, kw_only=True):
    """``status`` is "next" (send the chunk at ``position``), "done" or "refused".

    ``offset`` is the number of bytes of that chunk that the follower has.  ``accepts_parts`` is
    False if it runs uring 0.1, which needs each chunk in one message.
    """

    index: int
    position: bytes
    status: str
    detail: str = ""
    offset: int = 0
    accepts_parts: bool = False


class Report(_Addressed, frozen=True, kw_only=True):
    """The sender's clock and health (``body``, see ``monitoring/health_reports.py``).

    ``stamp`` is the time at the sender, ``echo`` the last stamp that it received from the receiver,
    and ``held`` the time since then, all in microseconds: each side can calculate the round trip.
    ``is_member`` is False if the sender is a member and the receiver is not, as of the applied
    index in ``body``.  ``has_watches`` tells the leader that the sender needs new entries at once.
    ``seen_applied`` is the highest applied index that the receiver's data directory has reported.
    """

    stamp: int
    echo: int
    held: int
    body: bytes
    is_member: bool = True
    has_watches: bool = True
    seen_applied: int = 0


class LeaseTimeRequest(_Addressed, frozen=True, kw_only=True):
    """A question for the remaining time of a lease, whose ID has 8 bytes.  Cluster version 3."""

    number: int
    lease: bytes


class LeaseTimeReply(_Addressed, frozen=True, kw_only=True):
    """The answer to the request ``number``.  A new leader may not measure the lease yet."""

    number: int
    lease: bytes
    is_measured: bool
    left_ms: int


class RenewalRequest(_Addressed, frozen=True, kw_only=True):
    """Leases for the leader to renew.  Cluster version 4.

    ``tokens`` is the revision of the tokens that the renewals were checked against.  If they
    ``can_wait``, the leader confirms them at its next tick, together with those of other nodes.
    """

    round: bytes
    tokens: int
    leases: tuple[int, ...]
    can_wait: bool = False


class RenewalReply(_Addressed, frozen=True, kw_only=True):
    """The length of each lease of a request, 0 if it was not renewed; empty if none was."""

    round: bytes
    ttls_ms: tuple[int, ...]


Envelope: TypeAlias = (
    Forward
    | ForwardRefused
    | AdminRequest
    | AdminReply
    | Announce
    | SnapshotChunk
    | SnapshotAck
    | Report
    | LeaseTimeRequest
    | LeaseTimeReply
    | RenewalRequest
    | RenewalReply
)
