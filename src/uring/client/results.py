"""The results of calls.  Import them only when they are needed: attrs takes long to import."""

from __future__ import annotations

from typing import Any

from attrs import define, frozen

from uring.client.errors import parsing
from uring.client.transport.requests import Status
from uring.client.values import Value, from_json, key_from_json


@frozen
class Item:
    """A key with its value, its first and latest revisions, and its ``lease`` (0 if none).

    etcd clients can store keys that are not UTF-8.  Like file names, these are decoded with
    ``surrogateescape``, and can be used in transactions.
    """

    key: str
    value: Value
    created: int
    revision: int
    lease: int = 0


@frozen
class Page:
    """A page of keys as of ``revision``; ``cursor`` fetches the next, and is None on the last."""

    items: tuple[Item, ...]
    revision: int
    cursor: str | None


@frozen
class Swap:
    """The result of a compare-and-swap; if it failed, ``current`` is the value that was found."""

    stored: bool
    current: Value | None = None


@frozen
class TxnResult:
    """Whether a transaction's comparisons succeeded, and the result of each operation it ran."""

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
    """A reply to a command: ``code`` is an HTTP status, and ``error`` describes any failure."""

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
