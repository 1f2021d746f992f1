"""The conditions and the idempotency key of a write.

REST and the WebSocket build the same command from them, so that a write that was sent by one can
be repeated by the other.
"""

from __future__ import annotations

from typing import Any, TypeAlias

from uring.errors import PreconditionFailed
from uring.keyspace.commands import Compare, DeleteRange, Once, Operator, Put, Range, Txn
from uring.keyspace.records import KeyValue

Condition: TypeAlias = tuple[Operator, int]
"""How the revision of a key must compare with a number.  That of a missing key is 0."""
EXISTS: Condition = (">", 0)


def conditional(op: Put | DeleteRange, condition: Condition | None) -> Put | DeleteRange | Txn:
    """Return the command that carries out ``op`` if its key fulfils ``condition``."""
    if condition is None:
        return op
    return Txn((Compare(op.key, "mod", *condition),), (op,), (Range(op.key),))


def repeatable(command: Put | DeleteRange | Txn, idempotency_key: str | None) -> Any:
    """Return the command that carries out ``command`` once for each idempotency key."""
    return Once(idempotency_key, command) if idempotency_key else command


def failure(found: KeyValue | None) -> tuple[PreconditionFailed, int]:
    """Return the error for a key that does not fulfil a condition, and the key's revision."""
    if found is None:
        return PreconditionFailed("the key does not exist"), 0
    return PreconditionFailed("the key has changed since, or exists already"), found.mod_revision
