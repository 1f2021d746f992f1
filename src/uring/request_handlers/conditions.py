"""The conditions and the idempotency key of a write.

REST and the WebSocket build the same command from them, so that a write that was sent by one can
be repeated by the other.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from uring.core.keyspace.commands import (
    Call,
    Compare,
    DeleteRange,
    Once,
    Operator,
    Put,
    Range,
    Stamped,
    Txn,
)
from uring.core.keyspace.limits import ONCE_KEY_BYTES_MAX
from uring.core.keyspace.records import KeyValue
from uring.errors import BadRequest, PreconditionFailed

Condition: TypeAlias = tuple[Operator, int]
"""How the revision of a key must compare with a number.  That of a missing key is 0."""
EXISTS: Condition = (">", 0)


def conditional(op: Put | DeleteRange, condition: Condition | None) -> Put | DeleteRange | Txn:
    """Return the command that carries out ``op`` if its key fulfils ``condition``."""
    if condition is None:
        return op
    return Txn((Compare(op.key, "mod", *condition),), (op,), (Range(op.key),))


def repeatable(command: Any, idempotency_key: str | None, stamp: int | None = None) -> Any:
    """Return the command that carries out ``command`` once for each idempotency key.

    The grant and the revocation of a lease ignore a key without a stamp.
    """
    call = call_of(idempotency_key, stamp)
    if call is not None:
        return Stamped(call.key, command, call.stamp)
    if idempotency_key and isinstance(command, Put | DeleteRange | Txn):
        return Once(idempotency_key, command)
    return command


def call_of(idempotency_key: str | None, stamp: int | None) -> Call | None:
    """Return the call of a request that has a stamp.  Raises BadRequest."""
    if stamp is None:
        return None
    if not idempotency_key or len(idempotency_key.encode()) > ONCE_KEY_BYTES_MAX:
        raise BadRequest(
            f"a request with a stamp needs an idempotency key of 1 to {ONCE_KEY_BYTES_MAX} bytes"
        )
    return Call(idempotency_key, stamp)


def failure(found: KeyValue | None) -> tuple[PreconditionFailed, int]:
    """Return the error for a key that does not fulfil a condition, and the key's revision."""
    if found is None:
        return PreconditionFailed("the key does not exist"), 0
    return PreconditionFailed("the key has changed or already exists"), found.mod_revision
