"""A worker's records and transactions in a partition set.  ``partitions.py`` has the keys.

A Python worker sends these transactions itself.  For a worker that uses the WebSocket protocol
``Work``, a node does.
"""

import shlex
from collections.abc import Mapping
from typing import Any, Literal

import msgspec
from attrs import define, field, frozen

from uring.core.recipes.argument_checks import check_length, check_number, check_text
from uring.core.recipes.assignments import count_max, holds_items
from uring.core.recipes.errors import InvalidValue
from uring.core.recipes.partitions import COUNT_MAX, WEIGHT_MAX, PartitionKeys
from uring.core.recipes.transactions import Transaction, compare, get_op, put_op
from uring.errors import BadRequest

NAME_LENGTH_MAX = 200
GRACE_SECONDS = 30.0
"""How long a named worker's partitions stay reserved for its restart, by default."""
REPORT_DELAY_SECONDS = 1.0
"""How long to wait before storing a report.  The delay batches changes, and lets the work on new
partitions start first.
"""
FAILING_MAX = 100
ERRORS_MAX = 3
"""For how many of the failing partitions a report has the error."""
NOTICEABLE = 0.06
"""A load report is sent when the partitions' loads have changed by this fraction of the total load.
Increases and decreases both count, and do not cancel out."""
NOTICEABLE_SUM = 0.02
"""A report is also sent when the total load changes by this fraction."""

type State = Literal["active", "drained", "leaving"]


def check_set_name(name: str) -> str:
    what = "the name of a partition set"
    if not check_text(what, name) or "/" in name or not name.isprintable():
        raise InvalidValue(f"{name!r}: a partition set's name must be printable and contain no /")
    return check_length(what, name, len(PartitionKeys("").owner(2**53, COUNT_MAX)))


def create_set(keys: PartitionKeys, count: int | None) -> Transaction:
    """Return the transaction that creates a set, or fails and reads the count that it has."""
    then = [] if count is None else [put_op(keys.count, str(count))]
    return Transaction([compare(keys.count, "created", 0)], then, [get_op(keys.count)])


def can_resize(name: str, stored: int, wanted: int) -> bool:
    return 1 <= wanted <= count_max(name) and wanted % stored == 0


def check_declared_count(name: str, stored: int, declared: int | None) -> None:
    """Raise BadRequest unless the set has a worker's count, or could have been resized from it.

    A program that divides its work by another count would leave some of it undone.  Items do not
    depend on the count.
    """
    if declared is None or stored % declared == 0 or holds_items(name):
        return
    advice = f"give the worker the count {stored}"
    if can_resize(name, stored, declared):
        advice += f", or run: uring partitions resize {shlex.quote(name)} {declared}"
    else:
        advice += f".  A set can grow only to a multiple of that, up to {count_max(name)}"
    raise BadRequest(f"the set {name!r} has {stored} partitions, not {declared}; {advice}")


@frozen
class Registration:
    """The options that a worker stores in its key."""

    name: str
    weight: int
    zone: str
    value: str
    balance: Literal["count", "load"] = field(default="count", kw_only=True)

    def __attrs_post_init__(self) -> None:
        name = check_text("the name of a worker", self.name)
        if len(name) > NAME_LENGTH_MAX or any(each < " " or each == "\x7f" for each in name):
            raise InvalidValue(
                f"{name!r}: a worker's name must have at most {NAME_LENGTH_MAX} characters and no "
                "control characters"
            )
        check_number("weight", self.weight, 1, WEIGHT_MAX)
        check_length("zone", check_text("zone", self.zone), 0)
        check_length("value", check_text("value", self.value), 0)
        if self.balance not in ("count", "load"):
            raise InvalidValue(f'balance must be "count" or "load", not {self.balance!r}')

    def encode(self, state: State, replaces: int, process: Mapping[str, Any]) -> str:
        about = {
            "name": self.name,
            "weight": self.weight if state == "active" else 0,
            "drained": self.weight if state == "drained" else 0,
            "zone": self.zone,
            "value": self.value,
            "balance": self.balance,
        }
        if replaces:
            about["replaces"] = replaces
        return msgspec.json.encode({**about, **process}).decode()


def release_op(key: str, count: int, next_: str | None, has_failed: bool) -> dict[str, Any]:
    """Return the operation that marks the ownership ``key`` as released.  It needs a fence."""
    value = {"count": count, "next": next_, "released": True, "failed": has_failed}
    return put_op(key, msgspec.json.encode(value).decode())


def is_awaited(name: str, grace: float, is_drained: bool) -> bool:
    """Return whether the partitions of a worker that stops are reserved for its restart."""
    return bool(name and grace and not is_drained)


def reserve_op(keys: PartitionKeys, name: str, worker: int, lease: int) -> dict[str, Any]:
    """Return the operation that reserves a worker's partitions until ``lease`` expires."""
    return put_op(keys.stopped + name, msgspec.json.encode({"worker": worker}).decode(), lease)


@define
class Report:
    """The content of a worker's key ``reports/ID``."""

    seen: int = 0
    """The fencing token of the newest partition that the worker has received."""
    failing: set[int] = field(factory=set)
    """The numbers of the partitions whose work keeps failing."""
    errors: dict[int, str] = field(factory=dict)
    """Their errors."""
    loads: dict[int, float] = field(factory=dict)
    unread_since: int = 0
    """The wall-clock time since which a node cannot deliver its messages to the worker, or 0."""
    item_counts: dict[int, int] = field(factory=dict)
    """The current number of items in each partition, of which ``loads`` is a recent copy."""

    def update_loads(self) -> None:
        """Take the numbers of items as the loads, if they have changed noticeably.

        This visits all partitions, so call it once for each report, and not for each item.
        """
        if self.item_counts and has_changed(self.loads, self.item_counts):
            self.loads = dict(self.item_counts)

    def encode(self) -> str:
        value = {"seen": self.seen, "failing": sorted(self.failing)[:FAILING_MAX]}
        errors = {number: self.errors[number] for number in sorted(self.errors)[:ERRORS_MAX]}
        optional = {"loads": self.loads, "unread_since": self.unread_since, "errors": errors}
        return msgspec.json.encode(value | {k: it for k, it in optional.items() if it}).decode()


def has_changed(old: Mapping[int, float], new: Mapping[int, float]) -> bool:
    """Return whether the loads have changed enough to justify a new report."""
    if old.keys() != new.keys():
        return True
    changes = [new[number] - old[number] for number in new]
    total = sum(old.values())
    return sum(map(abs, changes)) > NOTICEABLE * total or abs(sum(changes)) > NOTICEABLE_SUM * total
