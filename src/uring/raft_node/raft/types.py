"""Log entries, persistent state, configurations and snapshots: immutable values.

Node ids are positive integers.  Indexes and terms start at 1; 0 means "before the log".
"""

import enum

from attrs import define, field, frozen
from msgspec import Struct

NOBODY = 0
"""The node id that means "no leader" or "no vote"."""


class Role(enum.Enum):
    """A node's role in its current term.  The values are the names that /status shows."""

    FOLLOWER = "Follower"
    CANDIDATE = "Candidate"
    LEADER = "Leader"
    PRE_CANDIDATE = "PreCandidate"

    # Enum's own __hash__ is slow, and dispatching each message looks up the role in a dict.
    __hash__ = object.__hash__


class EntryKind(enum.IntEnum):
    """The type of an entry's data."""

    NORMAL = 0
    CONF_CHANGE = 1
    CONF_CHANGE_V2 = 2


# Not frozen, because a frozen class takes three times as long to instantiate.
@define(unsafe_hash=True)
class Entry:
    """An entry of the replicated log.  The Raft core does not interpret ``data``.

    ``record`` caches the encoded entry (see :mod:`uring.raft_node.raft.encoding`).  The same bytes
    are written to disk and sent to every follower, so an entry is encoded only once.  ``record`` is
    empty only in tests of the Raft core.
    """

    term: int
    index: int
    kind: EntryKind = EntryKind.NORMAL
    data: bytes = b""
    record: bytes = field(default=b"", eq=False, repr=False)


class HardState(Struct, frozen=True):
    """The Raft state that must survive a restart (paper, figure 2).

    It must be durable before the node sends a response that depends on it.
    """

    term: int = 0
    vote: int = NOBODY
    commit: int = 0


@frozen
class SoftState:
    leader: int = NOBODY
    role: Role = Role.FOLLOWER


@frozen
class ConfState:
    """The cluster membership in its stored form: sorted tuples of node ids.

    During a joint configuration, ``voters`` holds the new voters and ``voters_outgoing`` the old
    ones.  Otherwise ``voters_outgoing`` is empty.  ``learners_next`` are old voters that become
    learners when the cluster leaves the joint configuration.  If ``auto_leave`` is set, the leader
    proposes to leave the joint configuration automatically.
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
    """A snapshot of the state machine.

    The Raft core passes ``data`` on without interpreting it, so the state itself can be transferred
    separately.
    """

    meta: SnapshotMeta = SnapshotMeta()
    data: bytes = b""

    @property
    def is_empty(self) -> bool:
        """Whether this is the placeholder that means "no snapshot" (index 0)."""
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
    """One step of a membership change, such as adding or removing a single node."""

    kind: ConfChangeKind
    node_id: int


@frozen
class ConfChange:
    """A membership change.  Empty ``changes`` mean "leave the joint configuration".

    ``context`` is opaque to the Raft core.  The node uses it to store the member's address and the
    proposal's id.
    """

    changes: tuple[ConfChangeSingle, ...] = ()
    transition: ConfChangeTransition = ConfChangeTransition.AUTO
    context: bytes = b""


class ProposalDropped(Exception):
    """A proposal was not appended to the log.

    For example, this node is not the leader, is transferring leadership, or has too much
    uncommitted data.
    """
