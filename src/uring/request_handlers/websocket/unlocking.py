"""Implements the Unlock message, which releases one lock and no other.

Unlock deletes the lock's key.  It also revokes the lease, with its ordinary keys, unless another
lock or a worker has that lease too.

The node chooses its commands from its local view of the lease, because a linearizable read would
cost a round trip, and would let the connection's later writes overtake the release.  That view can
be stale, so each revocation lists the keys that it may delete.  If the lease survives, a second
step reads it properly.
"""

from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from twisted.internet.defer import Deferred

from uring.core.auth.permissions import Permission
from uring.core.engine.callbacks import Retryable
from uring.core.engine.interface import Engine
from uring.core.engine.lock_release import is_in_use
from uring.core.engine.requests import read, write
from uring.core.keyspace.commands import (
    Command,
    Compare,
    DeleteRange,
    GetLease,
    Lease,
    Range,
    Revoke,
    RevokeWithin,
    Step,
    Txn,
    TxnResult,
)
from uring.errors import Forbidden, OutcomeUnknown, UringError
from uring.request_handlers.encoding import replies
from uring.request_handlers.kv import found
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.messages import Unlock

LISTED_KEYS_MAX = 256
"""The most keys that a revocation lists.  Every node compares each of them with all the others."""


async def unlock(engine: Engine, order: CommandOrder, given: Unlock) -> dict[str, bool]:
    """Release the lock, and return the reply's data."""
    key = given.key()
    engine.require(Permission("write", ((key, b""),)))
    names = engine.peek_lease(given.lease, LISTED_KEYS_MAX)
    others = [name for name in names if name != key]
    delete = Txn((Compare(key, "create", "=", given.token),), (DeleteRange(key),))
    revocation = None
    was_held = False
    if not others:
        deletion, revocation = await _submit(engine, order, delete, RevokeWithin(given.lease, ()))
    elif len(names) < LISTED_KEYS_MAX and _may_delete(engine, given.lease, others):
        # The revocation comes first, so that the next holder finds none of the ordinary keys.
        steps = _revoke_unless_locked_again(engine, given, others)
        check, revocation, deletion = await _submit(engine, order, *steps, delete)
        was_held = isinstance(check, TxnResult) and _has_found_key(check)
    else:
        (deletion,) = await _submit(engine, order, delete)
    if not isinstance(deletion, TxnResult):
        raise replies.to_error(deletion)
    if not isinstance(revocation, Lease):
        await _revoke_if_unused(engine, given.lease)
    return {"held": deletion.succeeded or was_held}


def _submit(engine: Engine, order: CommandOrder, *commands: Command) -> Deferred[Sequence[Any]]:
    answers: Deferred[Sequence[Any]] = Deferred()
    order.submit(engine, Retryable(commands), answers.callback)
    return answers


def _may_delete(engine: Engine, lease: int, names: Sequence[bytes]) -> bool:
    if is_in_use(lease, names):
        return False
    try:
        engine.require(Permission("write", tuple((name, b"") for name in names)))
    except Forbidden:
        return False
    return True


def _revoke_unless_locked_again(
    engine: Engine, given: Unlock, others: Sequence[bytes]
) -> tuple[Step, Step]:
    """Return the commands that revoke the lease, unless its key has another fencing token.

    A late duplicate can find the lock taken again with the same lease.  A revocation has no
    conditions, but a step is skipped after a transaction of the same call has succeeded.
    """
    key = given.key()
    stamp = engine.stamp() or 0
    call = f"\0unlock {given.lease} {given.token} {stamp}"
    has_other_token = Compare(key, "create", ">", 0), Compare(key, "create", "!=", given.token)
    check = Txn(has_other_token, (), (Range(key, keys_only=True),))
    return Step(call, check, stamp), Step(call, RevokeWithin(given.lease, (key, *others)), stamp)


def _has_found_key(check: TxnResult) -> bool:
    return not check.succeeded and found(check.results[0]) is not None


async def _revoke_if_unused(engine: Engine, lease: int) -> None:
    try:
        # Forbidden means that the lease has keys which are new, or outside the token's prefixes.
        with suppress(Forbidden):
            ((_, names),) = await read(engine, GetLease(lease, LISTED_KEYS_MAX))
            if is_in_use(lease, names):
                return
            if len(names) < LISTED_KEYS_MAX:
                await write(engine, RevokeWithin(lease, tuple(names)))
                return
            ((_, names),) = await read(engine, GetLease(lease))
            if not is_in_use(lease, names):
                await write(engine, Revoke(lease))
    except UringError as error:
        raise OutcomeUnknown(f"the lock is released, but its lease may remain: {error}") from error
