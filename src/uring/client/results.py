"""The classes that client methods return.  Import them lazily, because attrs is slow to load."""

from base64 import urlsafe_b64encode
from typing import Any

from attrs import define, field, frozen

from uring.client.errors import MALFORMED, parsing
from uring.client.transport.requests import Status
from uring.core.recipes.values import Value, from_json, key_from_json


@frozen
class Item:
    """A key with its value and metadata.

    :ivar key: The key.  etcd clients can store keys that are not valid UTF-8.  Such keys are
        decoded with ``surrogateescape``, like file names, and can be used in transactions.
    :ivar value: A string, or bytes if the value is not valid UTF-8.
    :ivar created: The revision at which the key was created.
    :ivar revision: The revision at which the key was last modified.
    :ivar lease: The ID of the lease that the key is attached to, or 0 if there is none.
    :ivar version: How often the key has been written since it was created.
    """

    key: str
    value: Value
    created: int
    revision: int
    lease: int = 0
    version: int = field(default=0, eq=False, repr=False)


@frozen
class Page:
    """One page of keys, returned by :meth:`uring.client.Client.page`.

    :ivar items: An :class:`Item` for each key, sorted by key.
    :ivar revision: The revision at which the keys were read.
    :ivar cursor: The value to pass as ``cursor`` to get the next page, or None on the last page.
    """

    items: tuple[Item, ...]
    revision: int
    cursor: str | None


def cursor_after(key: str) -> str:
    """Return the cursor that resumes a listing after ``key``.  The key does not have to exist."""
    return urlsafe_b64encode(key.encode(errors="surrogateescape")).decode().rstrip("=")


@frozen
class Swap:
    """The result of a compare-and-swap, returned by :meth:`uring.client.Client.cas`.

    The result is true only if the value was stored, so you can write ``if client.cas(...)``.

    :ivar stored: Whether the comparison succeeded and the new value was stored.
    :ivar current: If the comparison failed, the key's actual value, or None if the key is missing.
    """

    stored: bool
    current: Value | None = None

    def __bool__(self) -> bool:
        return self.stored


@frozen
class TxnResult:
    """The result of a transaction, which is true only if the transaction succeeded.

    :ivar succeeded: True if all conditions were met, in which case the ``then`` operations ran.
    :ivar revision: The cluster's revision after the transaction.
    :ivar results: For each operation that ran, the :class:`Item` as it was before that operation,
        or None if the key did not exist.
    """

    succeeded: bool
    revision: int
    results: tuple[Item | None, ...]

    def __bool__(self) -> bool:
        return self.succeeded


def parse_item(found: Any) -> Item:
    try:
        return Item(
            key_from_json(found["key"]),
            from_json(found["value"]),
            int(found["created"]),
            int(found["revision"]),
            int(found.get("lease", 0)),
            int(found.get("version", 0)),
        )
    except MALFORMED:
        # Enter ``parsing`` only after a failure, because it costs as much as parsing the item.
        with parsing(found, "a key"):
            raise


def parse_txn(found: Any) -> TxnResult:
    with parsing(found, "the result of a transaction"):
        results = tuple(None if each is None else parse_item(each) for each in found["results"])
        return TxnResult(bool(found["succeeded"]), int(found["revision"]), results)


@define(unsafe_hash=True)  # not frozen, which would slow down creating a Reply for each command
class Reply(Status):
    """A node's reply to one command.

    :ivar rid: The ID of the request, or None if the command had no ID of its own.
    :ivar code: An HTTP status code.
    :ivar data: The command's result.
    :ivar error: The details of the error, or None if the command succeeded.
    """

    rid: int | None
    code: int
    data: Any
    error: Any = None


@frozen
class RingNode:
    """A worker in the ring.

    :ivar id: The worker's name.
    :ivar vnodes: The numbers of the vnodes (shares of data) that the worker owns.
    """

    id: str
    vnodes: tuple[int, ...]


def parse_ring(answer: Any) -> list[RingNode]:
    with parsing(answer, "a ring"):
        return [RingNode(str(node["id"]), tuple(map(int, node["vnodes"]))) for node in answer]


@frozen
class Owner:
    """The worker that owns a partition or an assigned item.

    :ivar number: The number of the partition.
    :ivar value: The ``value`` that the worker published, such as its address.
    :ivar token: The owner's fencing token, which is greater than any previous owner's.
    :ivar name: The worker's name.
    :ivar zone: The worker's zone.
    """

    number: int
    value: str
    token: int
    name: str
    zone: str
