"""Adds a precondition or an idempotency key to a write command.

REST and the WebSocket API both use these helpers and so build identical commands.  A write that was
sent over one API can therefore be retried over the other.
"""

from typing import Any

from uring.core.engine.interface import Engine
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
from uring.errors import BadRequest, NotSupported, PreconditionFailed

Condition = tuple[Operator, int]
"""A precondition on a key's revision, as (operator, number).  A missing key has revision 0."""
EXISTS: Condition = (">", 0)


def conditional(op: Put | DeleteRange, condition: Condition | None) -> Put | DeleteRange | Txn:
    """Return a command that applies ``op`` only if its key satisfies ``condition``."""
    if condition is None:
        return op
    return Txn((Compare(op.key, "mod", *condition),), (op,), (Range(op.key),))


def repeatable(command: Any, idempotency_key: str | None, stamp: int | None = None) -> Any:
    """Wrap ``command`` so that it is applied only once per idempotency key.

    ``stamp`` is a counter value that the client got from the cluster, and shows the request's age.
    A lease command must have one; see :func:`call_on`.
    """
    check_key(idempotency_key, stamp)
    if idempotency_key is None:
        return command
    if stamp is None:
        return Once(idempotency_key, command)
    return Stamped(idempotency_key, command, stamp)


def check_key(idempotency_key: str | None, stamp: int | None) -> None:
    """Raise BadRequest if the key is invalid, or if there is a stamp without a key."""
    if idempotency_key is None:
        if stamp is not None:
            raise BadRequest("a request with a stamp needs an idempotency key")
    elif not 0 < len(idempotency_key.encode()) <= ONCE_KEY_BYTES_MAX:
        raise BadRequest(f"an idempotency key must have 1 to {ONCE_KEY_BYTES_MAX} bytes")


def call_on(engine: Engine, idempotency_key: str, stamp: int | None) -> Call:
    """Return the Call that identifies a request across its retries.

    A request without a stamp gets the current one, so it counts as new unless its key is known.
    Raises NotSupported on etcd, which can deduplicate only a single write of keys.
    """
    current = engine.stamp()
    if current is None:
        raise NotSupported(
            "on etcd, only a put, a delete, a compare-and-swap or a transaction can have an "
            "idempotency key; send this request without one, and check its effect before a retry"
        )
    return Call(idempotency_key, stamp or current)


def failure(found: KeyValue | None) -> tuple[PreconditionFailed, int]:
    """Return the error for a failed precondition, and the key's current revision."""
    if found is None:
        return PreconditionFailed("the key does not exist"), 0
    return PreconditionFailed("the key has changed or already exists"), found.mod_revision
