"""The results of calls.  Import them only when they are needed: attrs takes long to import."""

from __future__ import annotations

from typing import Any

from attrs import define, frozen

from uring.client.errors import parsing
from uring.client.transport.requests import Status
from uring.client.values import Value, from_json, key_from_json


@frozen
class Item:
    """A key, with the revisions of its first and its last change; ``lease`` is 0 without one.

    Clients of etcd can store keys that are not UTF-8.  These are decoded with ``surrogateescape``,
    as the names of files are, and can be used in transactions.
    """

    key: str
    value: Value
    created: int
    revision: int
    lease: int = 0


@frozen
class Page:
    """Some keys, as they are at ``revision``; ``cursor`` is for the next page, None at the end."""

    items: tuple[Item, ...]
    revision: int
    cursor: str | None


@frozen
class Swap:
    """Whether a compare-and-swap stored; ``current`` is the value found when it did not."""

    stored: bool
    current: Value | None = None


@frozen
class TxnResult:
    """Whether the comparisons held, and the result of each operation of the branch taken."""

    succeeded: bool
    revision: int
    results: tuple[Item | None, ...]


def parse_item(found: Any) -> Item:
    """Return a key that is given as JSON.  Raises ProtocolError."""
    with parsing(found, "a key"):
        return Item(
            key_from_json(found["key"]),
            from_json(found["value"]),
            int(found["created"]),
            int(found["revision"]),
            int(found.get("lease", 0)),
        )


def parse_txn(found: Any) -> TxnResult:
    """Return the result of a transaction that is given as JSON.  Raises ProtocolError."""
    with parsing(found, "the result of a transaction"):
        results = tuple(None if each is None else parse_item(each) for each in found["results"])
        return TxnResult(bool(found["succeeded"]), int(found["revision"]), results)


@define(unsafe_hash=True)  # one is made for each command, and a frozen class would be slower
class Reply(Status):
    """One reply: ``code`` is the status as in HTTP, ``error`` the problem if it was refused."""

    rid: int | None
    code: int
    data: Any
    error: Any = None


@frozen
class RingNode:
    """One node of the ring and the vnodes it owns."""

    id: str
    vnodes: tuple[int, ...]


def parse_ring(answer: Any) -> list[RingNode]:
    """Return the nodes of a ring, in the order of adding.  Raises ProtocolError."""
    with parsing(answer, "a ring"):
        return [RingNode(str(node["id"]), tuple(map(int, node["vnodes"]))) for node in answer]
