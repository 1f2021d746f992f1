"""The WebSocket messages Lock and Unlock.  ``websocket/locks.py`` implements Lock."""

from __future__ import annotations

from uring.core.engine.callbacks import Retryable
from uring.core.keyspace.commands import Compare, DeleteRange, Revoke, Txn
from uring.core.recipes.locks import NAME_RULE, is_valid_name, lock_key
from uring.errors import BadRequest
from uring.request_handlers.arguments import Arguments, Id, Key, Stamp, Ttl, Value
from uring.request_handlers.encoding.values import key_name
from uring.request_handlers.kv import Base64


class _LockKey(Arguments, frozen=True):
    rid: int
    name: Key
    lease: Id

    def key(self) -> bytes:
        """Return the internal name of this client's key in the lock's queue.

        Raises BadRequest if the lock's name is invalid or too long.
        """
        if not is_valid_name(self.name):
            raise BadRequest(f"the name of the lock is not valid: {NAME_RULE}")
        return key_name(lock_key(self.name, self.lease))


class Lock(_LockKey, frozen=True):
    """Join a lock's queue, or resume with ``token``.  With ``ttl``, also grant the lease."""

    ttl: Ttl | None = None
    value: Value | Base64 = ""
    token: Id = 0
    stamp: Stamp | None = None


class Unlock(_LockKey, frozen=True):
    """Revoke the lease, and report whether its key still had ``token``."""

    token: Id

    def commands(self) -> Retryable:
        key = self.key()
        # This transaction exists only to check the token.  Its delete makes it count as a write, so
        # it goes through the Raft log and is evaluated immediately before the revocation.
        check = Txn((Compare(key, "create", "=", self.token),), (), (DeleteRange(key),))
        return Retryable([check, Revoke(self.lease)])
