"""Log entries, persistent state, configurations and snapshots: immutable values.

Node ids are positive integers.  Indexes and terms start at 1; 0 means "before the log".
"""

from __future__ import annotations

import enum

from attrs import define, field, frozen
from msgspec import Struct

NOBODY = 0
"""The node id that means "no leader" or "no vote"."""


class Role(enum.Enum):
    """The role of a node, by the names that /status shows."""

    FOLLOWER = "Follower"
    CANDIDATE = "Candidate"
    LEADER = "Leader"
    PRE_CANDIDATE = "PreCandidate"

    __hash__ = object.__hash__  # Enum has a slow one; each message is dispatched by the role


class EntryKind(enum.IntEnum):
    """The type of an entry's data."""

    NORMAL = 0
    CONF_CHANGE = 1
    CONF_CHANGE_V2 = 2


@define(unsafe_hash=True)  # frozen would take three times as long to create
class Entry:
    """An entry of the replicated log; ``data`` is opaque to the core.

    ``record`` is the encoded form (see :mod:`uring.raft_node.raft.encoding`).  The disk and every
    follower get the same bytes, so an entry is encoded only once.  Only tests of the core leave it
    out.
    """

    term: int
    index: int
    kind: EntryKind = EntryKind.NORMAL
    data: bytes = b""
    record: bytes = field(default=b"", eq=False, repr=False)


class HardState(Struct, frozen=True):
    """The persistent state, to be durable before any response that depends on it (figure 2)."""

    term: int = 0
    vote: int = NOBODY
    commit: int = 0


@frozen
class SoftState:
    leader: int = NOBODY
    role: Role = Role.FOLLOWER


@frozen
class ConfState:
    """A configuration as it is stored; each field is a sorted tuple of node ids.

    ``voters_outgoing`` is empty outside a joint configuration.  ``learners_next`` are voters of the
    outgoing half that become learners when the joint configuration ends.
    """

    voters: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    voters_outgoing: tuple[int, ...] = ()
    learners_next: tuple[int, ...] = ()
    auto_leave: bool = False


@frozen
class SnapshotMeta:
    """The last index and term that a snapshot covers, and the configuration at that index."""

    index: int = 0
    term: int = 0
    conf_state: ConfState = ConfState()


@frozen
class Snapshot:
    """A snapshot; ``data`` is opaque to the core and need not contain the state itself."""

    meta: SnapshotMeta = SnapshotMeta()
    data: bytes = b""

    @property
    def is_empty(self) -> bool:
        """True for the placeholder that means "no snapshot" (index 0)."""
        return self.meta.index == 0


class ConfChangeKind(enum.IntEnum):
    """The type of a single step of a membership change."""

    ADD_NODE = 0
    REMOVE_NODE = 1
    UPDATE_NODE = 2
    ADD_LEARNER = 3


class ConfChangeTransition(enum.IntEnum):
    """How a membership change enters and leaves its joint configuration (thesis 4.3)."""

    AUTO = 0
    JOINT_IMPLICIT = 1
    JOINT_EXPLICIT = 2


@frozen
class ConfChangeSingle:
    """A step of a membership change, for one node."""

    kind: ConfChangeKind
    node_id: int


@frozen
class ConfChange:
    """A membership change; without ``changes`` it ends a joint configuration.

    ``context`` is opaque to the core; a node stores the member's address and the proposal's id.
    """

    changes: tuple[ConfChangeSingle, ...] = ()
    transition: ConfChangeTransition = ConfChangeTransition.AUTO
    context: bytes = b""


class ProposalDropped(Exception):
    """This node does not lead or is transferring leadership, or its log is too far ahead."""
