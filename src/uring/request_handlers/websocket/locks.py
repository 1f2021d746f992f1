"""Implements the Lock message: the node joins a lock's queue and waits on the client's behalf.

Clients can also implement locking themselves (docs/reference/rest.md).  This module uses
the same keys, so mutual exclusion holds between both kinds of client.  All essential state is in
those keys, so a client that reconnects can resume on any node.
"""

from collections.abc import Callable
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.auth.permissions import Permission
from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import (
    Compare,
    Put,
    Range,
    RangeResult,
    Txn,
)
from uring.errors import BadRequest, UringError
from uring.request_handlers.encoding import replies
from uring.request_handlers.kv import value_bytes
from uring.request_handlers.websocket.command_order import CommandOrder
from uring.request_handlers.websocket.leased_keys import commit_with_lease
from uring.request_handlers.websocket.lock_queue_cache import FollowedQueue, first_page, follow
from uring.request_handlers.websocket.messages import Lock

_log = Logger(namespace="uring.websocket")


@define(eq=False)
class Contender:
    """One client that is waiting for a lock or holding it."""

    _engine: Engine
    _order: CommandOrder
    _arguments: Lock
    _encode: replies.Encode
    _send: Callable[[bytes], None]
    _send_now: Callable[[bytes], None]
    """Sends a message immediately, without buffering, because the client is waiting for it."""
    _on_reply: Callable[[], None]
    """Called exactly once, when the Lock command is answered or is known to get no reply."""
    _on_end: Callable[[], None]
    _key: bytes = field(init=False)
    _folder: bytes = field(init=False)
    _token: int = field(default=0, init=False)
    _queue: FollowedQueue | None = field(default=None, init=False)
    _has_replied: bool = field(default=False, init=False)
    _is_waiting: bool = field(default=False, init=False)
    _is_closed: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        """Validate the arguments, and raise BadRequest if they are invalid."""
        given = self._arguments
        if given.token and (given.ttl is not None or given.value):
            raise BadRequest("Lock with a token creates nothing; omit ttl and value")
        self._key = given.key()
        self._folder = self._key[: self._key.rindex(b"/") + 1]

    def start(self) -> None:
        Deferred.fromCoroutine(self._join())

    def close(self) -> None:
        """Stop sending messages.  The client's key stays in the lock's queue."""
        self._is_closed = True
        queue, self._queue = self._queue, None
        if queue is not None:
            queue.remove(self._key, self)
            self._replied()

    def resume(self) -> None:
        """Do nothing: unlike a watch, a lock never holds messages back for a slow client."""

    # -- joining the queue -----------------------------------------------------------------------

    async def _join(self) -> None:
        try:
            if self._arguments.token:
                self._token = await self._find_key()
                page = None
            else:
                self._token, page = await self._create_key()
        except UringError as error:
            self.ended(error)
        except Exception:
            _log.failure("unexpected error while joining the queue of a lock")
            self.ended(replies.INTERNAL)
        else:
            if self._token and not self._is_closed:
                self._queue = queue = follow(self._engine, self._folder, self._key, self, page)
                self.changed(queue.revision)
                queue.start()
            else:
                self._end(replies.reply(self._arguments.rid, 404, None, self._encode))

    async def _find_key(self) -> int:
        """Return the fencing token that the client sent, or 0 if its lock key is gone or newer."""
        token = self._arguments.token
        (found,) = await read(self._engine, Range(self._key, keys_only=True))
        return token if found.items and found.items[0].create_revision == token else 0

    async def _create_key(self) -> tuple[int, RangeResult | None]:
        """Create the lease and the lock key in one log entry, unless an earlier attempt did.

        Return (fencing token, page).  The token is 0 if the lease has expired or was revoked.  The
        page is the start of the lock's queue, or None if the transaction did not read the queue.
        """
        given = self._arguments
        key = self._key
        page = first_page(self._folder)
        # Check permission for the whole queue before creating anything.  A permission error later
        # on would leave the lease or the key behind.
        self._engine.require(Permission("write", ((page.key, page.end),)))
        put = Put(key, value_bytes(given.value), given.lease)
        # On etcd, reading the queue in the same transaction saves a round trip.  On uring's own
        # nodes it would only add work, because every node would run the read when applying the
        # entry.  A retry with an idempotency key would get the queue of its first attempt.
        reads = (page,) if self._engine.is_remote and not given.idempotency_key else ()
        txn = Txn((Compare(key, "create", "=", 0),), (put, *reads), (Range(key),))
        result = await commit_with_lease(
            self._engine, self._order, given, txn, given.idempotency_key
        )
        if result is None:
            return 0, None
        last: Any = result.results[-1]
        if result.succeeded:
            return result.revision, last if reads else None
        return last.items[0].create_revision, None

    # -- changes of the queue --------------------------------------------------------------------

    def changed(self, revision: int) -> None:
        queue = self._queue
        rid = self._arguments.rid
        token = self._token
        if queue is None or queue.revision < token:
            return
        if queue.tokens.get(self._key) != token:
            lost = self._message("Lost", revision=revision)
            self._end(lost if self._has_replied else replies.reply(rid, 404, None, self._encode))
        elif not self._has_replied:
            ahead = self._ahead(queue)
            self._is_waiting = ahead > 0
            self._replied()
            data = {"token": token, "revision": queue.revision, "ahead": ahead}
            self._send_now(replies.reply(rid, 200, data, self._encode))
        elif self._is_waiting and not self._ahead(queue):
            self._is_waiting = False
            self._send_now(self._message("Acquired", revision=queue.revision))

    def _ahead(self, queue: FollowedQueue) -> int:
        """Return the number of keys before this client's, or 0 if it holds the lock."""
        is_admitted = self._arguments.shared and queue.is_holder(self._key)
        return 0 if is_admitted else queue.ahead(self._token)

    def ended(self, error: UringError) -> None:
        if self._has_replied:
            self._end(self._message("Ended", code=error.status, error=replies.problem(error)))
        else:
            self._end(replies.refusal(self._arguments.rid, error, self._encode))

    def _replied(self) -> None:
        if not self._has_replied:
            self._has_replied = True
            self._on_reply()

    def _message(self, name: str, **fields: Any) -> Any:
        return self._encode({name: {"rid": self._arguments.rid, **fields}})

    def _end(self, message: bytes) -> None:
        self._replied()
        if not self._is_closed:
            self.close()
            self._on_end()
            self._send(message)
