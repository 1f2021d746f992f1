"""Requests for keys, transactions and leases.

Each class defines a request's fields, the engine command or query it becomes, and its reply.
"""

from base64 import b64decode, urlsafe_b64encode
from binascii import Error as Base64Error
from collections.abc import Iterator
from typing import Annotated, Any, Literal

from msgspec import UNSET, Meta, UnsetType

from uring.core.engine.interface import Engine
from uring.core.keyspace import commands
from uring.core.keyspace.commands import CAS, Compare, DeleteRange, Op, Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.limits import KEY_BYTES_MAX, TXN_OPERATIONS_MAX
from uring.core.keyspace.records import CLIENT, KeyValue, value_start
from uring.errors import BadRequest, Conflict, NotFound, PreconditionFailed
from uring.request_handlers.arguments import (
    PAGE_BYTES,
    Arguments,
    Consistency,
    Count,
    IdempotencyKey,
    Key,
    LeaseId,
    Number,
    Outcome,
    Prefix,
    Read,
    Revision,
    Stamp,
    Task,
    Ttl,
    Value,
    Write,
)
from uring.request_handlers.conditions import (
    EXISTS,
    Condition,
    call_on,
    conditional,
    failure,
    repeatable,
)
from uring.request_handlers.encoding.values import dumps, key_name, key_to_json, text_or_base64


def previous_value(item: KeyValue | None) -> str | dict[str, bytes] | None:
    """Return a key's previous value for a reply, or None if the key did not exist."""
    return None if item is None else text_or_base64(item.value)


def _size(item: KeyValue | None) -> int:
    return 0 if item is None else len(item.record) - value_start(item.record)


class Base64(Arguments, frozen=True):
    """A key or a value that is not UTF-8."""

    base64: bytes


def value_bytes(value: str | Base64) -> bytes:
    return value.encode() if isinstance(value, str) else value.base64


def _name(key: str | Base64) -> bytes:
    """Return the internal name for a key in a transaction.

    Raises BadRequest if the key is empty or too long.
    """
    # An ASCII key needs no size check: it has one byte per character, and the decoder has already
    # limited the number of characters.
    if type(key) is str and key.isascii():
        return CLIENT + key.encode()
    return key_name(value_bytes(key))


class Get(Read, frozen=True):
    key: Key
    consistency: Consistency = "linearizable"
    revision: Revision = 0

    def request(self) -> Range:
        return Range(key_name(self.key), revision=self.revision)

    def is_stale(self) -> bool:
        return self.consistency == "stale"

    def size(self, result: commands.RangeResult) -> int:
        return _size(found(result))

    def to_json(self, result: commands.RangeResult) -> Any:
        return text_or_base64(result.items[0].value) if result.items else None


class Repeatable(Write, frozen=True, kw_only=True):
    """A write that is safe to retry, because it is applied only once per idempotency key."""

    idempotency_key: IdempotencyKey | None = None
    stamp: Stamp | None = None

    def command(self) -> commands.Command:
        raise NotImplementedError

    def request(self) -> Any:
        return repeatable(self.command(), self.idempotency_key, self.stamp)


class KeyChange(Repeatable, frozen=True, kw_only=True):
    """A write to one key, with an optional precondition on the key's revision.

    ``if_revision`` is the expected revision: 0 if the key must not exist, or "*" if it must exist.
    """

    if_revision: Revision | Literal["*"] | None = None

    def operation(self) -> commands.Put | DeleteRange:
        raise NotImplementedError

    def changed(self, result: Any) -> Outcome:
        """Return the outcome when the operation was applied and produced ``result``."""
        raise NotImplementedError

    def command(self) -> commands.Command:
        condition: Condition | None = None
        if self.if_revision is not None:
            condition = EXISTS if isinstance(self.if_revision, str) else ("=", self.if_revision)
        return conditional(self.operation(), condition)

    def outcome(self, result: Any) -> Outcome:
        if not isinstance(result, commands.TxnResult):
            return self.changed(result)
        if result.succeeded:
            return self.changed(result.results[0])
        error, revision = failure(found(result.results[0]))
        return error.status, revision, error

    def size(self, result: Any) -> int:
        if isinstance(result, commands.TxnResult):
            return _size(found(result.results[0])) if result.succeeded else 0
        return _size(found(result))


class Put(KeyChange, frozen=True):
    key: Key
    store: Value | Base64
    lease: LeaseId = 0
    returns: Literal["old", "revision"] = "old"

    def operation(self) -> commands.Put:
        return commands.Put(key_name(self.key), value_bytes(self.store), self.lease)

    def changed(self, result: commands.PutResult) -> Outcome:
        if self.returns == "revision":
            return 201, result.revision, None
        return 201, previous_value(result.previous), None

    def size(self, result: Any) -> int:
        return super().size(result) if self.returns == "old" else 0

    def shows_old_values(self) -> bool:
        return self.returns == "old"


class Delete(KeyChange, frozen=True):
    key: Key

    def operation(self) -> DeleteRange:
        return DeleteRange(key_name(self.key))

    def changed(self, result: commands.DeleteResult) -> Outcome:
        if not result.previous:
            return 404, None, NotFound("the key does not exist")
        return 200, previous_value(result.previous[0]), None


class Cas(Repeatable, frozen=True):
    """Store a value if the current value equals ``check``; null means the key must not exist."""

    key: Key
    store: Value | Base64
    check: Value | Base64 | None = None

    def command(self) -> commands.Txn:
        name = key_name(self.key)
        if self.check is None:
            compare = Compare(name, "create", "=", 0)
        else:
            compare = Compare(name, "value", "=", value_bytes(self.check))
        put = commands.Put(name, value_bytes(self.store))
        return commands.Txn((compare,), (put,), (Range(name),), CAS)

    def outcome(self, result: commands.TxnResult) -> Outcome:
        (done,) = result.results
        if isinstance(done, commands.PutResult):
            return 201, "set", None
        return 409, previous_value(found(done)), Conflict("the key has a different value")

    def size(self, result: commands.TxnResult) -> int:
        return 0 if result.succeeded else _size(found(result.results[0]))

    def shows_old_values(self) -> bool:
        return False


class Look(Get, frozen=True):
    """Read a key with its revisions and lease."""

    def to_json(self, result: commands.RangeResult) -> Any:
        return key_to_json(result.items[0]) if result.items else None


class List(Read, frozen=True):
    """Read a page of keys.  ``cursor`` comes from the previous page."""

    prefix: Prefix = ""
    delimiter: Annotated[str, Meta(pattern=r"^[\x00-\x7f]?(?![\s\S])")] = ""
    cursor: str = ""
    limit: Count = 100
    revision: Revision = 0

    def request(self) -> Range:
        prefix = CLIENT + self.prefix.encode()
        delimiter = self.delimiter.encode()
        if len(prefix) > KEY_BYTES_MAX + 1:
            raise BadRequest(f"a prefix must have at most {KEY_BYTES_MAX} bytes")
        start = prefix
        if self.cursor:
            last = CLIENT + _decode_cursor(self.cursor)
            folder = last.find(delimiter, len(prefix)) + 1 if delimiter else 0
            start = max(prefix, after(last[:folder]) if folder else last + b"\0")
        return Range(
            start,
            after(prefix),
            self.limit,
            PAGE_BYTES,
            delimiter=delimiter,
            prefix=len(prefix),
            revision=self.revision,
        )

    def size(self, result: commands.RangeResult) -> int:
        return sum(map(_size, result.items))

    def to_json(self, result: commands.RangeResult) -> dict[str, Any]:
        items = [key_to_json(item) for item in result.items]
        page: dict[str, Any] = {"revision": result.revision, "items": items}
        if result.folders:
            page["folders"] = [text_or_base64(folder[1:]) for folder in result.folders]
        if result.more:
            last = max((*(item.name for item in result.items[-1:]), *result.folders[-1:]))
            page["cursor"] = cursor_after(last)
        return page


def cursor_after(name: bytes) -> str:
    return urlsafe_b64encode(name[1:]).decode().rstrip("=")


def _decode_cursor(cursor: str) -> bytes:
    try:
        padded = cursor.encode("ascii") + b"=" * (-len(cursor) % 4)
        key = b64decode(padded, b"-_", validate=True)
    except Base64Error, ValueError:
        key = b""
    if not 0 < len(key) <= KEY_BYTES_MAX:
        raise BadRequest("the cursor is not valid; list the keys again without a cursor")
    return key


_TARGETS: dict[str, Any] = {"revision": "mod", "created": "create"}


class Comparison(Arguments, frozen=True):
    key: Key | Base64
    target: Literal["revision", "created", "version", "lease", "value"]
    to: Value | Number | Base64
    op: commands.Operator = "="

    def request(self) -> Compare:
        target = _TARGETS.get(self.target, self.target)
        operand = self.to if isinstance(self.to, int) else value_bytes(self.to)
        return Compare(_name(self.key), target, self.op, operand)


Fence = Annotated[list[Comparison], Meta(max_length=32)]
"""The comparisons that a caller adds to a recipe's transaction, which needs room for its own."""


def comparison_failed() -> PreconditionFailed:
    return PreconditionFailed("a comparison in compare does not hold, so nothing was changed")


class OperationArguments(Arguments, frozen=True):
    key: Key | Base64
    store: Value | Base64 | UnsetType = UNSET
    lease: LeaseId | UnsetType = UNSET


Operation = Annotated[
    dict[Literal["Put", "Get", "Delete"], OperationArguments], Meta(min_length=1, max_length=1)
]
type Operations = Annotated[list[Operation], Meta(max_length=TXN_OPERATIONS_MAX)]


class TxnBody(Write, frozen=True, rename={"otherwise": "else"}):
    """The REST body of a transaction.  It has no idempotency key, which REST sends as a header."""

    compare: Annotated[list[Comparison], Meta(max_length=TXN_OPERATIONS_MAX)] = []
    then: Operations = []
    otherwise: Operations = []

    def request(self) -> commands.Txn:
        if not (self.then or self.otherwise):
            raise BadRequest(
                "the transaction has no operations; add some, such as "
                '{"then": [{"Put": {"key": "a", "store": "b"}}]}'
            )
        return commands.Txn(
            tuple(map(Comparison.request, self.compare)),
            tuple(map(_operation, self.then)),
            tuple(map(_operation, self.otherwise)),
        )

    def outcome(self, result: commands.TxnResult) -> Outcome:
        results = [item and key_to_json(item) for item in map(found, result.results)]
        data = {"succeeded": result.succeeded, "revision": result.revision, "results": results}
        return 200, data, None

    def size(self, result: commands.TxnResult) -> int:
        return sum(map(_size, filter(None, map(found, result.results))))

    def pieces(self, result: commands.TxnResult) -> Iterator[bytes]:
        """Yield the reply's JSON in chunks that each contain at most one key."""
        head = {"succeeded": result.succeeded, "revision": result.revision, "results": []}
        yield dumps(head).removesuffix(b"]}")
        for place, each in enumerate(result.results):
            yield b"," * bool(place) + dumps(key_to_json(found(each)))
        yield b"]}"


class Txn(TxnBody, frozen=True):
    idempotency_key: IdempotencyKey | None = None
    stamp: Stamp | None = None

    def request(self) -> Any:
        return repeatable(super().request(), self.idempotency_key, self.stamp)


def _operation(operation: Operation) -> Op:
    ((kind, arguments),) = operation.items()
    name = _name(arguments.key)
    store = arguments.store
    if kind == "Put":
        if store is UNSET:
            raise BadRequest("Put needs the field store")
        return commands.Put(name, value_bytes(store), arguments.lease or 0)
    if store is not UNSET or arguments.lease is not UNSET:
        raise BadRequest(f"{kind} has no field but key")
    return Range(name) if kind == "Get" else DeleteRange(name)


def found(result: Any) -> KeyValue | None:
    """Return the stored key from an operation's result, or None if the key did not exist.

    For a put or a delete, this is the key as it was before the operation.
    """
    if type(result) is commands.PutResult:
        return result.previous
    items = result.items if type(result) is commands.RangeResult else result.previous
    return items[0] if items else None


# -- leases ----------------------------------------------------------------------------------------


def lease_to_json(lease: commands.Lease) -> dict[str, Any]:
    """Return a lease as a JSON object, with ``ttl`` in seconds."""
    return {"id": lease.id, "ttl": lease.ttl_ms / 1000}


class LeaseChange(Write, frozen=True):
    """A lease operation, which returns 404 if the lease does not exist or has expired."""

    def outcome(self, result: commands.Lease) -> Outcome:
        if result.ttl_ms:
            return 200, lease_to_json(result), None
        return 404, None, NotFound("the lease does not exist, or has expired")


class RepeatableLeaseChange(Repeatable, LeaseChange, frozen=True):
    """A lease operation with an idempotency key.  The log can hold it only with a stamp."""

    def request_for(self, engine: Engine) -> Any:
        if self.idempotency_key is None:
            return self.request()
        call = call_on(engine, self.idempotency_key, self.stamp)
        return repeatable(self.command(), call.key, call.stamp)


class GrantBody(Arguments, frozen=True):
    """The REST body of a lease grant.  It has no idempotency key, which REST sends as a header."""

    ttl: Ttl
    id: LeaseId = 0
    """The ID that the lease must have.  By default, the cluster assigns one."""


class Grant(RepeatableLeaseChange, frozen=True):
    ttl: Ttl
    id: LeaseId = 0

    def command(self) -> commands.Grant:
        return commands.Grant(round(self.ttl * 1000), self.id)


class KeepAlive(LeaseChange, frozen=True):
    lease: LeaseId

    def request(self) -> commands.KeepAlive:
        return commands.KeepAlive(self.lease)


class Revoke(RepeatableLeaseChange, frozen=True):
    lease: LeaseId

    def command(self) -> commands.Revoke:
        return commands.Revoke(self.lease)


class Lease(Read, frozen=True):
    """Read a lease and its keys."""

    lease: LeaseId

    def request(self) -> commands.GetLease:
        return commands.GetLease(self.lease)

    def to_json(self, result: tuple[commands.Lease, list[bytes]]) -> dict[str, Any] | None:
        lease, names = result
        keys = [text_or_base64(name[1:]) for name in names if name[:1] == CLIENT]
        return {**lease_to_json(lease), "keys": keys} if lease.alive else None


COMMANDS: tuple[type[Write | Read | Task], ...] = (
    *(Get, Put, Delete, Cas, Look, List, Txn),
    *(Grant, KeepAlive, Revoke, Lease),
)
