"""Adds a precondition or an idempotency key to a write command.

REST and the WebSocket API both use these helpers and so build identical commands.  A write that was
sent over one API can therefore be retried over the other.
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
    Without a stamp, only puts, deletes and transactions are deduplicated, and lease commands are
    not.
    """
    call = call_of(idempotency_key, stamp)
    if call is not None:
        return Stamped(call.key, command, call.stamp)
    if idempotency_key and isinstance(command, Put | DeleteRange | Txn):
        return Once(idempotency_key, command)
    return command


def call_of(idempotency_key: str | None, stamp: int | None) -> Call | None:
    """Return the Call that identifies a request across retries, or None if it has no stamp.

    Raises BadRequest if there is a stamp but no valid idempotency key.
    """
    if stamp is None:
        return None
    if not idempotency_key or len(idempotency_key.encode()) > ONCE_KEY_BYTES_MAX:
        raise BadRequest(
            f"a request with a stamp needs an idempotency key of 1 to {ONCE_KEY_BYTES_MAX} bytes"
        )
    return Call(idempotency_key, stamp)


def failure(found: KeyValue | None) -> tuple[PreconditionFailed, int]:
    """Return the error for a failed precondition, and the key's current revision."""
    if found is None:
        return PreconditionFailed("the key does not exist"), 0
    return PreconditionFailed("the key has changed or already exists"), found.mod_revision
