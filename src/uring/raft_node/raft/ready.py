"""The work that a core hands to its owner, and its status."""

from __future__ import annotations

from collections.abc import Mapping

from attrs import frozen
from msgspec import Struct

from uring.raft_node.raft.messages import AnyMessage, Message
from uring.raft_node.raft.progress import Progress
from uring.raft_node.raft.read_queue import ReadState
from uring.raft_node.raft.types import Entry, HardState, Snapshot, SoftState


class StorageAppend(Struct, frozen=True, kw_only=True):
    """Data to write, in the order of the Readies; deliver ``responses`` when it is durable.

    ``hard_state`` is None if it has not changed.  A ``snapshot`` replaces the whole log, before
    ``entries`` are appended.  Entries replace all entries at their indexes or later.  Responses to
    this node are stepped into the core, others are sent to the peer.  Without responses the write
    need not be synced.
    """

    hard_state: HardState | None
    entries: tuple[Entry, ...]
    snapshot: Snapshot | None
    responses: tuple[AnyMessage, ...]


class StorageApply(Struct, frozen=True, kw_only=True):
    """Entries to apply in order; afterwards, step ``responses`` into the core.

    Skip entries, and ``apply_conf_change`` for them, if a snapshot that was installed in the
    meantime contains them.
    """

    entries: tuple[Entry, ...]
    responses: tuple[AnyMessage, ...]


class Ready(Struct, frozen=True, kw_only=True):
    """One batch of work; :mod:`uring.raft_node.raft` describes how to process it."""

    soft_state: SoftState | None
    """The leader and the role, if one of them has changed."""
    read_states: tuple[ReadState, ...]
    messages: tuple[Message, ...]
    append: StorageAppend | None
    apply: StorageApply | None


@frozen
class Status:
    """The state of a core at one moment; ``progress`` is empty unless it leads."""

    progress: Mapping[int, Progress]
    lead_transferee: int
    election_elapsed: int
