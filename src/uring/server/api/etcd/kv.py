"""etcd's KV service, which reads and modifies keys."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from itertools import accumulate
from typing import Any

from attrs import frozen
from msgspec.structs import replace

from uring.core.auth.permissions import ADMIN
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read, write
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.encoding import LongList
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
from uring.core.keyspace.records import CLIENT, SYSTEM
from uring.core.keyspace.records import KeyValue as Record
from uring.errors import BadRequest, Conflict, TooLarge
from uring.server.api.etcd import errors
from uring.server.api.etcd.errors import EtcdError
from uring.server.api.etcd.key_encoding import ClientKeys, encode_key
from uring.server.api.etcd.response_header import encoded_header, header

ALL_KEYS_END = after(CLIENT)
SYSTEM_KEYS = b"\0uring/"
"""The prefix under which uring's system keys appear to etcd clients.  Only the hash ring's keys are
exposed, because ``uring copy`` needs them.  Accessing them requires the admin role."""
SHORT_LIST = 2
"""A response that lists more items than this is encoded incrementally.  See
uring.server.api.etcd.large_responses."""
_RINGS = SYSTEM_KEYS + b"ring/"
_OPERATORS: dict[str, commands.Operator] = {
    "EQUAL": "=",
    "NOT_EQUAL": "!=",
    "LESS": "<",
    "GREATER": ">",
}
_OPERANDS = {
    "VERSION": "version",
    "CREATE": "create_revision",
    "MOD": "mod_revision",
    "VALUE": "value",
    "LEASE": "lease",
}


@frozen
class SingleCommand:
    """The handler for an RPC that maps to a single command: Put or DeleteRange."""

    command: Callable[[Any], commands.Put | commands.DeleteRange]
    """Converts a request to its command."""
    _response: Callable[[Any, Any, m.ResponseHeader], m.Response]

    async def __call__(self, engine: Engine, request: Any) -> m.Response:
        (result,) = await change(engine, self.command(request))
        return self.response(engine, request, result)

    def is_plain(self, request: Any) -> bool:
        """Return whether ``request`` can use the gRPC transport's fast path.

        To qualify, the request must not touch system keys, and its response must be small.
        """
        is_large = request.prev_kv and getattr(request, "range_end", b"")
        return not (is_large or request.key.startswith(SYSTEM_KEYS))

    def response(self, engine: Engine, request: Any, result: Any) -> m.Response:
        return self._response(result, request, header(engine, result.revision))


async def transact(engine: Engine, request: m.TxnRequest) -> m.TxnResponse:
    txn = _to_txn(request)
    if txn_validation.count_parts(txn) > TXN_PARTS_MAX:
        raise errors.TOO_MANY_OPERATIONS
    if txn_validation.only_reads(txn):
        result = await _read_txn(engine, txn)
    elif any(each.revision for each in _ranges(request)):
        why = "only transactions without changes can read old revisions"
        raise EtcdError(Code.UNIMPLEMENTED, why)
    else:
        (result,) = await change(engine, txn)
    return _txn_response(result, request, header(engine, result.revision))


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
    return m.Response(header(engine))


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
        label = IMPORT if any(_puts(command)) else ""
        return await write(engine, replace(command, label=label))
    (result,) = await write(engine, commands.Txn((), (command,), label=IMPORT))
    results: Sequence[Any] = result.results
    return results


async def _reason(engine: Engine, command: Command, error: Conflict) -> Exception:
    """Work out which etcd error corresponds to a command that failed with Conflict."""
    puts = list(_puts(command))
    for lease in {put.lease for put in puts if put.lease not in (0, KEEP_LEASE)}:
        ((found, _),) = await read(engine, GetLease(lease))
        if not found.alive:
            return errors.LEASE_NOT_FOUND()
    if any(put.value is None or put.lease == KEEP_LEASE for put in puts):
        return errors.KEY_NOT_FOUND()
    return error


def _puts(op: Op | Command) -> Iterator[commands.Put]:
    if isinstance(op, commands.Put):
        yield op
    elif isinstance(op, commands.Txn):
        for each in (*op.then, *op.otherwise):
            yield from _puts(each)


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
    is_descending = request.sort_order == "DESCEND"
    # Skip sorting if the client wants ascending key order, which is how keys are stored.
    is_sorted = is_descending or request.sort_target != "KEY"
    return commands.Range(
        *_bounds_with_rings(request.key, request.range_end),
        limit=max(0, request.limit),
        sort=request.sort_target.lower() if is_sorted else "",  # type: ignore[arg-type]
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
    if request.ignore_value and request.value:
        raise errors.VALUE_PROVIDED
    if request.ignore_lease and request.lease:
        raise errors.LEASE_PROVIDED
    if len(request.value) > VALUE_BYTES_MAX:
        raise errors.TOO_LARGE
    value = None if request.ignore_value else request.value
    return commands.Put(
        name, value, KEEP_LEASE if request.ignore_lease else unsigned(request.lease)
    )


def _to_delete(request: m.DeleteRangeRequest) -> commands.DeleteRange:
    return commands.DeleteRange(*_bounds_with_rings(request.key, request.range_end))


def _to_txn(request: m.TxnRequest, depth: int = 1) -> commands.Txn:
    parts = (request.compare, request.success, request.failure)
    if max(map(len, parts)) > TXN_OPERATIONS_MAX or depth > TXN_DEPTH_MAX:
        raise errors.TOO_MANY_OPERATIONS
    return commands.Txn(
        tuple(map(_to_compare, request.compare)),
        tuple(_to_op(op, depth) for op in request.success),
        tuple(_to_op(op, depth) for op in request.failure),
    )


def _to_compare(compare: m.Compare) -> commands.Compare:
    name, end = _bounds_with_rings(compare.key, compare.range_end)
    operand = getattr(compare, _OPERANDS[compare.target])
    if compare.target == "LEASE":
        operand = unsigned(operand)
    target: commands.Target = compare.target.lower()  # type: ignore[assignment]
    return commands.Compare(name, target, _OPERATORS[compare.result], operand, end)


def _to_op(op: m.RequestOp, depth: int) -> Op:
    if op.request_put is not None:
        return to_put(op.request_put)
    if op.request_range is not None:
        return to_range(op.request_range)
    if op.request_delete_range is not None:
        return _to_delete(op.request_delete_range)
    if op.request_txn is not None:
        return _to_txn(op.request_txn, depth + 1)
    raise errors.KEY_NOT_FOUND


def _ranges(request: m.TxnRequest) -> Iterator[m.RangeRequest]:
    for op in (*request.success, *request.failure):
        if op.request_range is not None:
            yield op.request_range
        elif op.request_txn is not None:
            yield from _ranges(op.request_txn)


# -- responses -------------------------------------------------------------------------------------


def to_kv(item: Record) -> m.KeyValue:
    key = SYSTEM_KEYS + item.key if item.name[:1] == SYSTEM else item.key
    return m.KeyValue(
        key, item.create_revision, item.mod_revision, item.version, item.value, signed(item.lease)
    )


def _to_kvs(items: tuple[Record, ...]) -> Any:
    """Convert ``items`` to the value of a repeated KeyValue field."""
    return to_kvs(items, items[0].name) if len(items) > SHORT_LIST else tuple(map(to_kv, items))


def to_kvs(items: Sequence[Record], name: bytes) -> Any:
    """Return a lazily encoded list of KeyValues.

    Client keys have their own encoder.  To select the encoder, pass any item's name as ``name``.
    """
    return (ClientKeys if name[:1] == CLIENT else LongList)(items, to_kv)


def encode_found(engine: Engine, result: commands.RangeResult) -> bytes:
    """Return the encoded RangeResponse for a read of a single non-system key."""
    head = encoded_header(engine, result.revision)
    return head + encode_key(b"\x12", result.items[0]) + b"\x20\x01" if result.items else head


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


def range_response(result: commands.RangeResult, header: m.ResponseHeader) -> m.RangeResponse:
    return m.RangeResponse(header, _to_kvs(result.items), result.more, result.count)


def _put_response(
    result: commands.PutResult, request: m.PutRequest, header: m.ResponseHeader
) -> m.PutResponse:
    previous = result.previous if request.prev_kv else None
    return m.PutResponse(header, None if previous is None else to_kv(previous))


def _delete_response(
    result: commands.DeleteResult, request: m.DeleteRangeRequest, header: m.ResponseHeader
) -> m.DeleteRangeResponse:
    previous = _to_kvs(result.previous) if request.prev_kv else ()
    return m.DeleteRangeResponse(header, len(result.previous), previous)


put = SingleCommand(to_put, _put_response)
delete_range = SingleCommand(_to_delete, _delete_response)


def _txn_response(
    result: commands.TxnResult, request: m.TxnRequest, header: m.ResponseHeader, revision: int = 0
) -> m.TxnResponse:
    """Convert a transaction's result to its response.

    ``revision`` only matters for a nested transaction.  It is the revision that the outer
    transaction had reached when the nested one began.
    """
    ops = request.success if result.succeeded else request.failure
    # Within a transaction, the first write and all later operations report the new revision.
    revisions = accumulate((each.revision for each in result.results), max, initial=revision)
    parts = LongList(
        list(zip(result.results, ops, revisions, strict=False)), lambda each: _op_response(*each)
    )
    responses: Any = parts if len(ops) > SHORT_LIST else tuple(parts)
    return m.TxnResponse(header, result.succeeded, responses)


def _op_response(result: OpResult, request: m.RequestOp, revision: int) -> m.ResponseOp:
    # As in etcd, an operation's header contains only the revision, and a nested transaction's
    # header is empty.
    header = m.ResponseHeader(revision=max(revision, result.revision))
    if isinstance(result, commands.PutResult):
        assert request.request_put is not None
        return m.ResponseOp(response_put=_put_response(result, request.request_put, header))
    if isinstance(result, commands.DeleteResult):
        delete = request.request_delete_range
        assert delete is not None
        return m.ResponseOp(response_delete_range=_delete_response(result, delete, header))
    if isinstance(result, commands.RangeResult):
        return m.ResponseOp(response_range=range_response(result, header))
    assert request.request_txn is not None
    nested = _txn_response(result, request.request_txn, m.ResponseHeader(), revision)
    return m.ResponseOp(response_txn=nested)
