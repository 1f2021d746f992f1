"""The commands of locks on the WebSocket.  ``websocket/locks.py`` carries out Lock."""

from __future__ import annotations

from uring.core.engine.callbacks import Retryable
from uring.core.keyspace.commands import Compare, DeleteRange, Revoke, Txn
from uring.core.recipes.locks import NAME_RULE, is_valid_name, lock_key
from uring.errors import BadRequest
from uring.request_handlers.arguments import Arguments, Id, Key, Stamp, Ttl, Value
from uring.request_handlers.kv import Base64
from uring.request_handlers.values import key_name


class _LockKey(Arguments, frozen=True):
    rid: int
    name: Key
    lease: Id

    def key(self) -> bytes:
        """Return the name of the client's key in the queue.  Raises BadRequest."""
        if not is_valid_name(self.name):
            raise BadRequest(f"the name of the lock is not valid: {NAME_RULE}")
        return key_name(lock_key(self.name, self.lease))


class Lock(_LockKey, frozen=True):
    """Join the queue of a lock or, with ``token``, resume.  With ``ttl``, the lease is granted."""

    ttl: Ttl | None = None
    value: Value | Base64 = ""
    token: Id = 0
    stamp: Stamp | None = None


class Unlock(_LockKey, frozen=True):
    """Revoke the lease, and tell whether its key had ``token`` until then."""

    token: Id

    def commands(self) -> Retryable:
        key = self.key()
        # With a write, the comparison has its place in the log, just before the end of the lease.
        check = Txn((Compare(key, "create", "=", self.token),), (), (DeleteRange(key),))
        return Retryable([check, Revoke(self.lease)])
