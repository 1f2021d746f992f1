"""The ``data`` of each command's successful reply.  The docstrings appear in /asyncapi.json."""

from typing import Annotated, Any, Literal, NotRequired, TypedDict

from msgspec import Meta

from uring.request_handlers.kv import Base64
from uring.request_handlers.rings.mring import PlannedChange
from uring.request_handlers.websocket.work.messages import Joined

type Text = str | Base64
type Relocations = dict[str, dict[Literal["destinations"], dict[str, list[int | list[int]]]]]


class StoredKey(TypedDict):
    """``created`` and ``revision`` date its first and last write; ``version`` counts the writes."""

    key: Text
    value: Text
    created: int
    revision: int
    version: int
    lease: NotRequired[int]


class Page(TypedDict):
    """The last page has no ``cursor``."""

    revision: int
    items: list[StoredKey]
    folders: NotRequired[list[Text]]
    cursor: NotRequired[str]


class Committed(TypedDict):
    """``results`` has each operation's key as it was before, or null if it was missing."""

    succeeded: bool
    revision: int
    results: list[StoredKey | None]


class Deleted(TypedDict):
    """Send the command again while ``more`` is true."""

    deleted: int
    more: bool


class Lease(TypedDict):
    """``ttl`` is in seconds."""

    id: int
    ttl: float


class LeaseWithKeys(Lease):
    keys: list[Text]


class Queued(TypedDict):
    """``token`` is the fencing token.  Unless ``ahead`` is 0, wait for Acquired."""

    token: int
    revision: int
    ahead: int


class Unlocked(TypedDict):
    """Whether the key was still in the queue with that token."""

    held: bool


class Released(TypedDict):
    """False if the partition stays reserved for the worker's restart."""

    released: bool


class AccessToken(TypedDict):
    """``created`` is a revision."""

    id: str
    name: str
    role: Literal["read", "write", "admin"]
    prefixes: list[str]
    created: int
    certificate: NotRequired[bool]


class MemberId(TypedDict):
    id: int


class Member(MemberId):
    address: str


class Learning(MemberId):
    """With 202: the node is still catching up, and does not vote yet."""

    code: str
    detail: str


class NodeVnodes(TypedDict):
    id: str
    vnodes: list[int]


class NodeRanges(TypedDict):
    """``load`` counts the node's vnodes, and ``ranges`` has them as [first, last]."""

    id: str
    weight: int
    zone: str | None
    load: int
    ranges: list[tuple[int, int]]


class RingRanges(TypedDict):
    """The reply for the format "ranges".  ``count`` includes the nodes of other pages."""

    revision: int
    size: int
    strategy: str
    replicas: int
    hold: bool
    count: int
    nodes: list[NodeRanges]


class Handoff(TypedDict):
    """While it is pending, ``address`` and ``joined`` are those of the target's worker."""

    vnode: int
    state: Literal["owned", "pending", "suspended"]
    owner: str | None
    target: str | None
    address: NotRequired[str]
    joined: NotRequired[int]
    began: NotRequired[int]


class Vnode(Handoff):
    """In a named ring, ``value`` is that of the owner, if it is running."""

    replicas: list[str]
    value: NotRequired[str | None]


class RingWorker(TypedDict):
    node: str
    address: str
    alive: bool
    vnodes: int


class Handoffs(TypedDict):
    """``waiting`` includes the handoffs of other pages."""

    revision: int
    nodes: list[RingWorker]
    waiting: int
    handoffs: list[Handoff]


class Preview(TypedDict):
    """``minimum`` is the fewest possible moves.  To make the change, send ``plan`` in a Commit."""

    revision: int
    moves: int
    minimum: int
    loads: dict[Literal["before", "after"], dict[str, int]]
    violations: dict[Literal["before", "after"], int]
    relocations: Relocations
    plan: PlannedChange


class Abandoned(TypedDict):
    """How many vnodes were reassigned."""

    vnodes: int


class JoinedRing(TypedDict):
    lease: int
    ttl: float
    revision: int


class Recovered(TypedDict):
    """How many vnodes are still suspended.  A dry run also lists those that need ``force``."""

    suspended: int
    doubtful: NotRequired[list[dict[str, Any]]]


def _described(shape: Any, text: str) -> Any:
    return Annotated[shape, Meta(description=text)]


def _like(route: str) -> Any:
    return _described(dict[str, Any], f"The response of {route}, which /openapi.json describes")


_STATUS = _like("GET /status")
_RING = _like("GET /rings/{name}")
_VERSION = _described(str, "The node's release")
_SIZE = _described(int, "The number of vnodes")
_OLD = _described(Text | None, "The previous value")

DATA: dict[str, Any] = {
    "Control.Auth": AccessToken | None,
    "Control.Status": _STATUS,
    "Control.Version": _VERSION,
    "Control.Stamp": _described(int | None, "The stamp for new requests, or null on etcd"),
    "KV.Get": Text,
    "KV.Look": StoredKey,
    "KV.List": Page,
    "KV.Put": (_OLD, _described(int, 'The new revision, with "returns": "revision"')),
    "KV.Delete": _OLD,
    "KV.DeletePrefix": Deleted,
    "KV.Cas": Literal["set"],
    "KV.Txn": Committed,
    "KV.Grant": Lease,
    "KV.KeepAlive": Lease,
    "KV.Revoke": Lease,
    "KV.Lease": LeaseWithKeys,
    "KV.Lock": Queued,
    "KV.Unlock": Unlocked,
    "KV.Holders": list[StoredKey],
    "Work.Join": Joined,
    "Work.Stopped": Released,
    "Work.Leave": None,
    "Work.Failed": None,
    "MRing.GetSize": _SIZE,
    "MRing.SetSize": _SIZE,
    "MRing.GetNodes": (list[NodeVnodes], RingRanges),
    "MRing.AddNode": list[NodeVnodes],
    "MRing.RemoveNode": list[NodeVnodes],
    "MRing.Plan": Preview,
    "MRing.Commit": list[NodeVnodes],
    "MRing.GetVnode": Vnode,
    "MRing.GetHandoffs": Handoffs,
    "MRing.Abandon": Abandoned,
    "MRing.Join": JoinedRing,
    "MRing.Renew": Lease,
    "MRing.FinishHandoff": Vnode,
    "MRing.GetRings": list[_RING],  # type: ignore[valid-type]
    "MRing.GetRing": _RING,
    "MRing.RecoverRing": Recovered,
    "URing.GetNodes": list[Member],
    "URing.Members": list[Member],
    "URing.GetNode": Member,
    "URing.AddNode": (MemberId, Learning),
    "URing.RemoveNode": MemberId,
    "URing.TransferLeader": MemberId,
    "Status.Get": _STATUS,
    "Version.Get": _VERSION,
}
"""A tuple lists alternatives.  A command that two protocols share appears only under the first."""

ANSWERS = {
    "Control.Select": "Selected",
    "Control.Subscribe": "Subscribed",
    "Control.Watch": "Subscribed",
    "Control.Unsubscribe": "Unsubscribed",
    "Control.As": "Reply",
    "Batch": "Replies",
}
"""The commands that are answered by another message.  Cancel has no answer."""
