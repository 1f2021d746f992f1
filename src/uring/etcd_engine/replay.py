"""The result of a write that was applied before.

etcd cannot store it in the marker, because a transaction cannot copy values.  But the marker has
the revision of the write, and the history has the keys as they were before it.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from uring.engine.callbacks import Forgotten
from uring.errors import IdempotencyKeyReused, OutcomeUnknown, UringError
from uring.etcd_engine.grpc.errors import Refusal
from uring.etcd_engine.markers import Marker
from uring.etcd_engine.reads import Reads
from uring.etcd_protocol import messages as m
from uring.keyspace.commands import (
    DeleteRange,
    DeleteResult,
    Op,
    OpResult,
    Put,
    PutResult,
    Range,
    Txn,
    TxnResult,
)

_UNKNOWN = (
    "a request with this idempotency key was applied, but its result is not kept; read the keys"
)


async def replay(reads: Reads, command: Op, marker: Marker, stored: m.KeyValue) -> Any:
    """Return the result that ``command`` had when it stored the marker.  Raises UringError."""
    has_succeeded, revision = marker.has_succeeded(stored), stored.mod_revision
    if has_succeeded is None:
        raise IdempotencyKeyReused("the idempotency key was used for another request")
    ops: Sequence[Op] = (command,)
    if isinstance(command, Txn):
        ops = command.then if has_succeeded else command.otherwise

    def whole(results: Sequence[OpResult]) -> OpResult:
        is_txn = isinstance(command, Txn)
        return TxnResult(revision, has_succeeded, tuple(results)) if is_txn else results[0]

    try:
        return whole([await _result(reads, op, ops[:n], revision) for n, op in enumerate(ops)])
    except (Refusal, UringError):  # usually, etcd has compacted the revision
        if not all(isinstance(op, Put) for op in ops):
            raise OutcomeUnknown(_UNKNOWN) from None
        known = whole([PutResult(revision, None) for _ in ops])
        return Forgotten(OutcomeUnknown.code, _UNKNOWN, known)


async def _result(reads: Reads, op: Op, earlier: Sequence[Op], revision: int) -> OpResult:
    """Return the result of an operation that came after the ``earlier`` ones of its branch."""
    if isinstance(op, Txn):
        raise OutcomeUnknown(_UNKNOWN)  # the marker does not have its branch
    query = op if isinstance(op, Range) else Range(op.key, b"" if isinstance(op, Put) else op.end)
    changes = [each for each in earlier if isinstance(each, Put | DeleteRange)]
    is_changed = any(_overlap(each, query) for each in changes)
    if is_changed and query.end:
        raise OutcomeUnknown(_UNKNOWN)  # no revision has the state in the middle of a transaction
    at = query.revision or (revision if is_changed else revision - 1)
    found = await reads.range(replace(query, revision=at))
    if isinstance(op, Put):
        return PutResult(revision, found.items[0] if found.items else None)
    if isinstance(op, DeleteRange):
        return DeleteResult(revision, found.items)
    return replace(found, revision=revision)


def _overlap(change: Put | DeleteRange, query: Range) -> bool:
    end = (change.end if isinstance(change, DeleteRange) else b"") or change.key + b"\0"
    return change.key < (query.end or query.key + b"\0") and query.key < end
