"""The messages of the protocol ``Work``.  Their docstrings appear in /asyncapi.json."""

from typing import Annotated, Any

from msgspec import Meta, Struct

from uring.core.recipes.partition_workers import GRACE_SECONDS
from uring.core.recipes.partitions import COUNT_MAX
from uring.request_handlers.arguments import (
    Arguments,
    Id,
    Key,
    LeaseId,
    Prefix,
    Revision,
    Stamp,
    Ttl,
)

type Comparisons = Annotated[
    list[dict[str, Any]], Meta(description="The field compare of a Txn that saves a checkpoint")
]
type JoinRid = Annotated[int, Meta(description="The rid of the Join on this connection")]


class Join(Arguments, frozen=True):
    """Join ``partitions`` or ``assignments`` as a worker, or resume with the reply's ``token``.

    With ``ttl``, also grant the lease.  The node then sends Start and Stop, until Lost or Ended.
    """

    rid: int
    lease: Id
    partitions: str | None = None
    assignments: str | None = None
    token: Revision = 0
    ttl: Ttl | None = None
    count: Annotated[int, Meta(ge=1, le=COUNT_MAX)] | None = None
    worker: str = ""
    weight: int = 1
    zone: Prefix = ""
    value: Prefix = ""
    host: Prefix = ""
    pid: Annotated[int, Meta(ge=0, lt=1 << 32)] = 0
    drained: bool = False
    replaces: LeaseId = 0
    stamp: Stamp | None = None


class Stopped(Arguments, frozen=True):
    """Confirm a Stop, once the partition's work has ended and its last checkpoint is saved."""

    rid: int
    join: JoinRid
    partition: int
    token: Id


class Leave(Arguments, frozen=True):
    """Ask for a Stop of every partition.  Confirm them all, and then revoke the lease."""

    rid: int
    join: JoinRid
    grace: Annotated[float, Meta(ge=0, le=24 * 3600)] = GRACE_SECONDS


class Failed(Arguments, frozen=True):
    """Report that the work on an ``item`` or a ``partition`` fails, or with null, has recovered.

    ``token`` is the fencing token of that work.  The first 500 characters of ``error`` are kept.
    """

    rid: int
    join: JoinRid
    token: Id
    error: Annotated[str, Meta(min_length=1)] | None
    item: Key | None = None
    partition: int | None = None


class Joined(Struct, frozen=True):
    """The worker's ``token`` for a resume, and the fencing token of each of its ``partitions``.

    If ``revision`` is below a token that the worker has seen, the cluster has gone back in time.
    """

    token: int
    revision: int
    count: int
    drained: bool
    partitions: dict[int, int]


class Notice(Struct, frozen=True):
    rid: JoinRid


class Start(Notice, frozen=True):
    """Start a partition, unless it already runs with this fencing token."""

    partition: int
    count: int
    token: int
    compare: Comparisons


class Stop(Notice, frozen=True):
    """Stop a partition and all its items, if it runs.  In any case, send Stopped."""

    partition: int
    token: int


class Item(Struct, frozen=True):
    """An item to work on.  If it runs with another fencing token, restart it."""

    name: str
    data: Any
    token: int
    compare: Comparisons


class Items(Notice, frozen=True):
    """A page of a partition's items.  After the last, stop those that no page since Start had."""

    partition: int
    items: list[Item]
    last: bool


class ItemChanges(Notice, frozen=True):
    """The items of a partition that were added or changed, and the names of the removed ones."""

    partition: int
    items: list[Item]
    removed: list[str]


class Drained(Notice, frozen=True):
    """An operator has drained or undrained this worker.  Pass that to a later Join."""

    drained: bool


NOTICES = (Start, Stop, Items, ItemChanges, Drained)
