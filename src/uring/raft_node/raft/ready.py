"""The output of the Raft core: batches of work for its owner, and a status report."""

from collections.abc import Mapping

from attrs import frozen
from msgspec import Struct

from uring.raft_node.raft.messages import AnyMessage, Message
from uring.raft_node.raft.progress import Progress
from uring.raft_node.raft.read_queue import ReadState
from uring.raft_node.raft.types import Entry, HardState, Snapshot, SoftState


class StorageAppend(Struct, frozen=True, kw_only=True):
    """A request to write to the log.  Deliver ``responses`` once the write is durable.

    Perform the writes in the order in which ``RawNode.ready`` returned them.  A ``snapshot``
    replaces the whole log and is written before ``entries``.  Entries overwrite the log from their
    first index on.  ``hard_state`` is None if it has not changed.

    Pass responses addressed to this node to ``RawNode.step``, and send the other responses to their
    peers.  A write without responses does not need an fsync.
    """

    hard_state: HardState | None
    entries: tuple[Entry, ...]
    snapshot: Snapshot | None
    responses: tuple[AnyMessage, ...]


class StorageApply(Struct, frozen=True, kw_only=True):
    """Committed entries to apply in order.  Afterwards, pass ``responses`` to ``RawNode.step``.

    If a snapshot was installed in the meantime, skip the entries that it covers, and do not call
    ``apply_conf_change`` for them.
    """

    entries: tuple[Entry, ...]
    responses: tuple[AnyMessage, ...]


class Ready(Struct, frozen=True, kw_only=True):
    """One batch of work; :mod:`uring.raft_node.raft` describes how to process it."""

    soft_state: SoftState | None
    """The new leader and role, or None if neither has changed."""
    read_states: tuple[ReadState, ...]
    messages: tuple[Message, ...]
    append: StorageAppend | None
    apply: StorageApply | None


@frozen
class Status:
    """A node's Raft status at one moment.  ``progress`` is empty unless it is the leader."""

    progress: Mapping[int, Progress]
    lead_transferee: int
    election_elapsed: int
