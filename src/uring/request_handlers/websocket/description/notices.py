"""The node's messages other than replies, and the events of watches.

The protocol ``Work`` has its own in ``work/messages.py``.  The docstrings appear in /asyncapi.json.
"""

from typing import Any, NotRequired, TypedDict

from msgspec import Struct, field

from uring.request_handlers.websocket.description.replies import (
    NodeVnodes,
    Relocations,
    StoredKey,
    Text,
)
from uring.request_handlers.websocket.messages import Channel, Protocol


class Problem(TypedDict):
    """Why a command has failed.  Programs should use ``code``, and not ``detail``."""

    type: str
    title: str
    status: int
    code: str
    detail: str
    retry_after: NotRequired[int]


class Selected(TypedDict):
    """The answer to Select."""

    rid: int
    protocol: Protocol


class _OfWatch(TypedDict):
    rid: int
    channel: Channel
    prefix: NotRequired[str]


class Subscribed(_OfWatch):
    """The watch has started, and this is the node's current revision."""

    revision: int


class Unsubscribed(_OfWatch):
    """The answer to an Unsubscribe that has a rid."""


class Msg(TypedDict):
    """One event.  Only a Watch gets ``rid``.  With ``more``, its revision has further events."""

    rid: NotRequired[int]
    channel: Channel
    revision: int
    msg: dict[str, Any]
    more: NotRequired[bool]


class Compacted(_OfWatch):
    """The history starts only at ``oldest``, so a snapshot follows instead."""

    revision: int
    oldest: int


class RingSize(TypedDict):
    size: int


class Snapshot(_OfWatch):
    """One part of the state at ``revision``: keys, or the size and then the nodes of "mring"."""

    revision: int
    items: list[dict[str, Any]]
    last: bool


class Progress(_OfWatch):
    """All changes up to ``revision`` have been sent."""

    revision: int


class Ended(Struct):
    """The node cannot continue a watch, Lock or Join.  Resume it; a watch at ``from``."""

    rid: int
    code: int
    error: Problem
    channel: Channel = "kv"
    prefix: str = ""
    reason: str = ""
    start: int = field(name="from", default=0)


class Acquired(TypedDict):
    """The Lock with this rid now holds its lock."""

    rid: int
    revision: int


class Lost(TypedDict):
    """The key of the Lock or Join with this rid was deleted.  Stop all its work."""

    rid: int
    revision: int


class Addresses(TypedDict):
    """The members have changed.  It needs the handshake's header Uring-Addresses: follow."""

    members: list[str]


NOTICES = (
    *(Selected, Subscribed, Unsubscribed, Msg, Compacted, Snapshot, Progress),
    *(Ended, Acquired, Lost, Addresses),
)
SNAPSHOT_ITEMS = (StoredKey, RingSize, NodeVnodes)


class Delete(TypedDict):
    """A key was deleted.  ``scope`` is always 0."""

    scope: int
    key: Text
    old: Text | None


class Put(Delete):
    """A key was stored."""

    new: Text
    lease: NotRequired[int]


class Cas(Put):
    """A key was stored by a compare-and-swap."""


class CasConflict(Delete):
    """A compare-and-swap has failed, because the key had ``old`` instead of ``check``."""

    new: Text
    check: Text | None


class SetSize(TypedDict):
    """The ring was created."""

    size: int
    strategy: str


class _RingEvent(TypedDict):
    strategy: str
    next: list[NodeVnodes] | None
    relocations: Relocations


class NodeAdded(_RingEvent):
    """``next`` is the new assignment, or null above 65,536 vnodes."""

    node: str


class NodeRemoved(NodeAdded):
    """Like NodeAdded."""


class RingChanged(_RingEvent):
    """A plan was committed."""

    added: list[str]
    removed: list[str]


class NodeGone(TypedDict):
    """The lease of a node's worker has ended."""

    node: str


class NodeJoined(NodeGone):
    """A node's worker has started."""

    address: str


class NodeAbandoned(NodeGone):
    """A dead node's vnodes were reassigned without their data."""

    vnodes: list[int]


class Handoff(TypedDict):
    """A vnode has a new owner."""

    vnode: int
    state: str
    source: str
    target: str


class Changed(TypedDict):
    """The named ring has changed.  With ``is_progress``, no owner has."""

    is_progress: NotRequired[bool]


class StateChange(TypedDict):
    """This node has another role in Raft."""

    node: int
    prev_state: str
    next_state: str


class AddNode(TypedDict):
    """The cluster's members have changed, as ``node`` has seen."""

    node: int
    members: list[int]


EVENTS = {
    "kv": (Put, Cas, Delete, CasConflict),
    "mring": (
        *(SetSize, NodeAdded, NodeRemoved, RingChanged),
        *(NodeJoined, NodeGone, NodeAbandoned, Handoff),
    ),
    "ring": (Changed,),
    "uring": (StateChange, AddNode),
}
"""The types of ``msg``, by channel."""
