"""etcd's KV service, which reads and modifies keys."""

from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import Any

from attrs import frozen
from google.protobuf.message import Message
from msgspec.structs import replace

from uring.core.auth.permissions import ADMIN
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import Fields
from uring.core.etcd_protocol.messages import Code, signed, unsigned
from uring.core.keyspace import commands, txn_validation
from uring.core.keyspace.commands import IMPORT, KEEP_LEASE, Command, GetLease, Op, OpResult
from uring.core.keyspace.keys import after
from uring.core.keyspace.limits import (
    KEY_BYTES_MAX,
    TXN_DEPTH_MAX,
    TXN_OPERATIONS_MAX,
    TXN_PARTS_MAX,
    VALUE_BYTES_MAX,
)
from uring.core.keyspace.records import CLIENT, LEASED, SYSTEM, unpack
from uring.core.keyspace.records import KeyValue as Record
from uring.errors import BadRequest, Conflict, TooLarge
from uring.server.api.etcd import errors
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.large_responses import PIECE_BYTES, LargeResponse
from uring.server.api.etcd.response_header import encoded_header, header

ALL_KEYS_END = after(CLIENT)
SYSTEM_KEYS = b"\0uring/"
"""The prefix under which uring's system keys appear to etcd clients.  Only the hash ring's keys are
exposed, because ``uring copy`` needs them.  Accessing them requires the admin role."""
ITEM_BYTES = 256
"""Added to the size of each key and operation in a response, so that many small ones count as
large too."""
_RINGS = SYSTEM_KEYS + b"ring/"
_OPERATORS: dict[m.Comparison, commands.Operator] = {
    m.Comparison.EQUAL: "=",
    m.Comparison.NOT_EQUAL: "!=",
    m.Comparison.LESS: "<",
    m.Comparison.GREATER: ">",
}
_TARGETS: dict[m.ComparedField, tuple[commands.Target, str]] = {
    m.ComparedField.VERSION: ("version", "version"),
    m.ComparedField.CREATE: ("create", "create_revision"),
    m.ComparedField.MOD: ("mod", "mod_revision"),
    m.ComparedField.VALUE: ("value", "value"),
    m.ComparedField.LEASE: ("lease", "lease"),
}
"""The targets of a comparison, each with the field that holds its operand."""


@frozen
class SingleCommand:
    """The handler for an RPC that maps to a single command: Put or DeleteRange."""

    command: Callable[[Any], commands.Put | commands.DeleteRange]
    """Converts a request to its command."""
    _shape: type[Message]
    _fields: Callable[[Any, Any, Fields], Fields]
    """Converts a result, its request and a header to the response's fields."""

    async def __call__(self, engine: Engine, request: Any) -> Message | LargeResponse:
        (result,) = await change(engine, self.command(request))
        fields = self._fields(result, request, header(engine, result.revision))
        return _response(self._shape, fields, result)

    def is_plain(self, request: Any) -> bool:
        """Return whether ``request`` can use the gRPC transport's fast path.

        To qualify, the request must not touch system keys, and its response must be small.
        """
        is_large = request.prev_kv and getattr(request, "range_end", b"")
        return not (is_large or request.key.startswith(SYSTEM_KEYS))

    def encode_plain(self, engine: Engine, request: Any, result: Any) -> bytes:
        """Return the encoded response to a request for which :meth:`is_plain` holds."""
        fields = self._fields(result, request, header(engine, result.revision))
        return self._shape(**fields).SerializeToString()


async def transact(engine: Engine, request: m.TxnRequest) -> Message | LargeResponse:
    txn = _to_txn(request)
    if txn_validation.count_parts(txn) > TXN_PARTS_MAX:
        raise errors.TOO_MANY_OPERATIONS
    reached = 0
    if txn_validation.only_reads(txn):
        result = await _read_txn(engine, txn)
        reached = result.revision  # a range at an old revision reports the present one too
    elif any(each.revision for each in _ops(txn, commands.Range)):
        why = "only transactions without changes can read old revisions"
        raise EtcdError(Code.UNIMPLEMENTED, why)
    else:
        (result,) = await change(engine, txn)
    fields = _txn_fields(result, request, header(engine, result.revision), reached)
    return _response(m.TxnResponse, fields, result)


async def _read_txn(engine: Engine, txn: commands.Txn) -> commands.TxnResult:
    if _has_system_keys(txn):
        engine.require(ADMIN)
    try:
        (result,) = await read(engine, txn)
    except TooLarge as error:
        raise EtcdError(Code.RESOURCE_EXHAUSTED, str(error)) from None
    _check_sizes(result, txn)
    return result


def _check_sizes(result: OpResult, op: Op) -> None:
    if isinstance(result, commands.TxnResult) and isinstance(op, commands.Txn):
        ops = op.then if result.succeeded else op.otherwise
        for part in zip(result.results, ops, strict=True):
            _check_sizes(*part)
    elif isinstance(result, commands.RangeResult) and isinstance(op, commands.Range):
        check_size(result, op)


def _has_system_keys(op: Op) -> bool:
    if not isinstance(op, commands.Txn):
        return op.key[:1] == SYSTEM
    is_compared = any(compare.key[:1] == SYSTEM for compare in op.compares)
    return is_compared or any(map(_has_system_keys, (*op.then, *op.otherwise)))


async def compact(engine: Engine, request: m.CompactionRequest) -> m.Response:
    # etcd accepts a first compaction to revision 0, which removes nothing.  uring's Compact command
    # rejects revision 0, so in that case only check the client's permission.
    if request.revision:
        await write(engine, commands.Compact(request.revision))
    else:
        engine.require(ADMIN)
    return m.Response(header=header(engine))


async def change(
    engine: Engine,
    command: commands.Put | commands.DeleteRange | commands.Txn,
    idempotency_key: str = "",
) -> Any:
    """Execute a write command and return its result.

    If the command fails, raise the matching EtcdError where one is known, or else the UringError.
    """
    try:
        if _has_system_keys(command):
            return await _import(engine, command)
        if idempotency_key:
            return await write(engine, commands.Once(idempotency_key, command))
        return await write(engine, command)
    except TooLarge as error:
        raise EtcdError(Code.RESOURCE_EXHAUSTED, str(error)) from None
    except Conflict as error:
        raise await _reason(engine, command, error) from None
    except BadRequest as error:
        raise (
            errors.DUPLICATE_KEY if str(error) == txn_validation.DUPLICATE_KEY else error
        ) from None


async def _import(
    engine: Engine, command: commands.Put | commands.DeleteRange | commands.Txn
) -> Sequence[Any]:
    """Write the hash ring's system keys on behalf of ``uring copy``.

    Puts are labeled IMPORT so that they are rejected if the disk is full.  A node's own changes to
    the ring are accepted even then, but an import can be arbitrarily large.
    """
    engine.require(ADMIN)
    if isinstance(command, commands.DeleteRange):
        return await write(engine, command)
    if isinstance(command, commands.Txn):
        label = IMPORT if any(_ops(command, commands.Put)) else ""
        return await write(engine, replace(command, label=label))
    (result,) = await write(engine, commands.Txn((), (command,), label=IMPORT))
    return result.results


async def _reason(engine: Engine, command: Command, error: Conflict) -> Exception:
    """Work out which etcd error corresponds to a command that failed with Conflict."""
    puts = list(_ops(command, commands.Put))
    for lease in {put.lease for put in puts if put.lease not in (0, KEEP_LEASE)}:
        ((found, _),) = await read(engine, GetLease(lease))
        if not found.alive:
            return errors.LEASE_NOT_FOUND()
    if any(put.value is None or put.lease == KEEP_LEASE for put in puts):
        return errors.KEY_NOT_FOUND()
    return error


def _ops[T](op: Op | Command, kind: type[T]) -> Iterator[T]:
    if isinstance(op, kind):
        yield op
    elif isinstance(op, commands.Txn):
        for each in (*op.then, *op.otherwise):
            yield from _ops(each, kind)


# -- requests --------------------------------------------------------------------------------------


def bounds(key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
    """Convert etcd's ``key`` and ``range_end`` to uring's internal (start, end) key names.

    Raises EtcdError if the key is empty, too long, or a system key.
    """
    if not key:
        raise errors.EMPTY_KEY
    if max(len(key), len(range_end)) > KEY_BYTES_MAX:
        raise EtcdError(Code.INVALID_ARGUMENT, f"a key can have at most {KEY_BYTES_MAX} bytes")
    if key.startswith(SYSTEM_KEYS):
        raise errors.PERMISSION_DENIED
    if not range_end:
        return CLIENT + key, b""
    return CLIENT + key, ALL_KEYS_END if range_end == b"\0" else CLIENT + range_end


def _bounds_with_rings(key: bytes, range_end: bytes) -> tuple[bytes, bytes]:
    """Like :func:`bounds`, but also allow the hash ring's system keys.

    A range that starts at a ring key is cut off at the end of the ring keys.
    """
    if not key.startswith(_RINGS):
        return bounds(key, range_end)
    if range_end:
        last = after(_RINGS)
        range_end = last if range_end == b"\0" else max(key, min(range_end, last))
    name, end = bounds(key.removeprefix(SYSTEM_KEYS), range_end.removeprefix(SYSTEM_KEYS))
    return SYSTEM + name[1:], end and SYSTEM + end[1:]


def to_range(request: m.RangeRequest) -> commands.Range:
    order, target = request.sort_order, request.sort_target
    is_descending = bool(order) and m.SortOrder(order) is m.SortOrder.DESCEND
    # Skip sorting if the client wants ascending key order, which is how keys are stored.
    is_sorted = is_descending or target != m.SortTarget.KEY
    return commands.Range(
        *_bounds_with_rings(request.key, request.range_end),
        limit=max(0, request.limit),
        sort=m.SortTarget(target).name.lower() if is_sorted else "",  # type: ignore[arg-type]
        descending=is_descending,
        keys_only=request.keys_only,
        count_only=request.count_only,
        count_all=True,
        create=(request.min_create_revision, request.max_create_revision),
        mod=(request.min_mod_revision, request.max_mod_revision),
        revision=max(0, request.revision),
    )


def to_put(request: m.PutRequest) -> commands.Put:
    name, _ = _bounds_with_rings(request.key, b"")
    value = request.value  # Each access copies it.
    if request.ignore_value and value:
        raise errors.VALUE_PROVIDED
    if request.ignore_lease and request.lease:
        raise errors.LEASE_PROVIDED
    if len(value) > VALUE_BYTES_MAX:
        raise errors.TOO_LARGE
    lease = KEEP_LEASE if request.ignore_lease else unsigned(request.lease)
    return commands.Put(name, None if request.ignore_value else value, lease)


def _to_delete(request: m.DeleteRangeRequest) -> commands.DeleteRange:
    return commands.DeleteRange(*_bounds_with_rings(request.key, request.range_end))


def _to_txn(request: m.TxnRequest, depth: int = 1) -> commands.Txn:
    # Slices are lists.  The containers have no iterator, and end each loop with a slow IndexError.
    compares, then, otherwise = request.compare[:], request.success[:], request.failure[:]
    if max(len(compares), len(then), len(otherwise)) > TXN_OPERATIONS_MAX or depth > TXN_DEPTH_MAX:
        raise errors.TOO_MANY_OPERATIONS
    return commands.Txn(
        tuple(map(_to_compare, compares)),
        tuple([_to_op(op, depth) for op in then]),
        tuple([_to_op(op, depth) for op in otherwise]),
    )


def _to_compare(compare: m.Compare) -> commands.Compare:
    name, end = _bounds_with_rings(compare.key, compare.range_end)
    target, field = _TARGETS[m.ComparedField(compare.target)]
    operand = unsigned(compare.lease) if target == "lease" else getattr(compare, field)
    return commands.Compare(name, target, _OPERATORS[m.Comparison(compare.result)], operand, end)


def _to_op(op: m.RequestOp, depth: int) -> Op:
    if op.HasField("request_put"):
        return to_put(op.request_put)
    if op.HasField("request_range"):
        return to_range(op.request_range)
    if op.HasField("request_delete_range"):
        return _to_delete(op.request_delete_range)
    if op.HasField("request_txn"):
        return _to_txn(op.request_txn, depth + 1)
    raise errors.KEY_NOT_FOUND


# -- responses -------------------------------------------------------------------------------------


def to_kv(item: Record) -> Fields:
    """Return the fields of a KeyValue."""
    name, record = item.name, item.record
    created, changed, version, value = unpack(record)
    fields = {
        "key": SYSTEM_KEYS + name[1:] if name[:1] == SYSTEM else name[1:],
        "create_revision": created,
        "mod_revision": changed,
        "version": version,
        "value": value,
    }
    if record[0] & LEASED:
        fields["lease"] = signed(item.lease)
    return fields


def _response(shape: type[Message], fields: Fields, result: OpResult) -> Message | LargeResponse:
    return LargeResponse(shape, fields) if _size(result) > PIECE_BYTES else shape(**fields)


def _size(result: OpResult) -> int:
    """Estimate the size of a result's response."""
    if isinstance(result, commands.TxnResult):
        return ITEM_BYTES + sum(map(_size, result.results))
    if isinstance(result, commands.PutResult):
        previous = result.previous
        return ITEM_BYTES + (len(previous.name) + len(previous.record) if previous else 0)
    items = result.items if isinstance(result, commands.RangeResult) else result.previous
    size = ITEM_BYTES * (1 + len(items))
    return size if size > PIECE_BYTES else size + size_of(items)


def size_of(items: Sequence[Record]) -> int:
    return sum([len(item.name) + len(item.record) for item in items])


def encode_found(engine: Engine, result: commands.RangeResult) -> bytes:
    """Return the encoded RangeResponse for a read of a single key."""
    head = encoded_header(engine, result.revision)
    if not result.items:
        return head
    return head + m.RangeResponse(kvs=(to_kv(result.items[0]),), count=1).SerializeToString()


def check_size(result: commands.RangeResult, query: commands.Range) -> None:
    """Raise EtcdError if the result was truncated by uring's size limit.

    A client that sets its own limit expects partial results, so it only gets an error if the
    truncated result is empty.
    """
    if result.more and not result.items:
        why = "the range is too large to be sorted or filtered; read smaller ranges"
        raise EtcdError(Code.RESOURCE_EXHAUSTED, why)
    if result.more and not query.limit:
        why = "the range is too large for one response; read it in parts, with a limit"
        raise EtcdError(Code.RESOURCE_EXHAUSTED, why)


def range_response(result: commands.RangeResult, header: Fields) -> Message | LargeResponse:
    return _response(m.RangeResponse, _range_fields(result, header), result)


def _range_fields(result: commands.RangeResult, header: Fields) -> Fields:
    kvs = map(to_kv, result.items)
    return {"header": header, "kvs": kvs, "more": result.more, "count": result.count}


def _put_fields(result: commands.PutResult, request: m.PutRequest, header: Fields) -> Fields:
    if result.previous is not None and request.prev_kv:
        return {"header": header, "prev_kv": to_kv(result.previous)}
    return {"header": header}


def _delete_fields(
    result: commands.DeleteResult, request: m.DeleteRangeRequest, header: Fields
) -> Fields:
    previous = map(to_kv, result.previous if request.prev_kv else ())
    return {"header": header, "deleted": len(result.previous), "prev_kvs": previous}


put = SingleCommand(to_put, m.PutResponse, _put_fields)
delete_range = SingleCommand(_to_delete, m.DeleteRangeResponse, _delete_fields)


def _txn_fields(
    result: commands.TxnResult, request: m.TxnRequest, header: Fields, revision: int = 0
) -> Fields:
    """Convert a transaction's result to its response's fields.

    No operation reports less than ``revision``.  For a nested transaction, it is the revision that
    the outer one had reached.
    """
    ops = request.success if result.succeeded else request.failure
    # Within a transaction, the first write and all later operations report the new revision.
    revisions = accumulate([each.revision for each in result.results], max, initial=revision)
    responses = map(_op_fields, result.results, ops, revisions, strict=False)
    return {"header": header, "succeeded": result.succeeded, "responses": responses}


def _op_fields(result: OpResult, request: m.RequestOp, revision: int) -> Fields:
    # As in etcd, an operation's header contains only the revision, and a nested transaction's
    # header is empty.
    header = {"revision": max(revision, result.revision)}
    if isinstance(result, commands.PutResult):
        return {"response_put": _put_fields(result, request.request_put, header)}
    if isinstance(result, commands.DeleteResult):
        delete = request.request_delete_range
        return {"response_delete_range": _delete_fields(result, delete, header)}
    if isinstance(result, commands.RangeResult):
        return {"response_range": _range_fields(result, header)}
    return {"response_txn": _txn_fields(result, request.request_txn, {}, revision)}
