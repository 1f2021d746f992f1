"""The command Lock: the node joins the queue of a lock for a client, and waits on its behalf.

The keys are those that clients create by hand (docs/PROTOCOL.md), so both kinds exclude each other.
The node keeps nothing that matters: a client can resume at any node.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Coroutine, Sequence
from heapq import nlargest
from typing import Any

from attrs import define, field
from msgspec import Struct
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.api.schema import replies
from uring.api.schema.kv import value_bytes
from uring.api.schema.locks import Lock
from uring.api.schema.values import dumps, key_name
from uring.auth.permissions import needed
from uring.engine.interface import Engine
from uring.engine.requests import read
from uring.errors import BadRequest, UringError
from uring.keyspace.changes import Change
from uring.keyspace.commands import (
    Command,
    Compare,
    GetLease,
    Grant,
    Put,
    Range,
    RangeResult,
    Refused,
    Txn,
    TxnResult,
)
from uring.keyspace.records import KeyValue
from uring.watch import Notification, Subscription, Watch

FIRST_PAGE_KEYS = 100
"""A node reads this many keys without a thread."""
PAGE_KEYS = 1000
REMEMBERED_KEYS = 64
"""The keys ahead of its own that a waiter remembers.  If it remembered all, the memory would grow
with the square of the queue's length."""

_SUFFIX = re.compile(rb"[0-9a-f]{16}")
_log = Logger(namespace="uring.websocket")


class Place(Struct, frozen=True):
    """The place of a key in the queue, at ``revision``."""

    revision: int
    ahead: int
    """The number of older keys."""
    nearest: set[bytes]
    """The names of the newest of them."""


def _is_in_queue(item: KeyValue, folder: bytes) -> bool:
    """Tell whether a key in ``folder`` belongs to the lock.  etcd's clients omit leading zeros."""
    suffix = item.name[len(folder) :]
    return bool(_SUFFIX.fullmatch(suffix)) or (item.lease > 0 and suffix == b"%x" % item.lease)


@define(eq=False)
class Contender:
    """One client that waits for a lock, or holds it.  Implements :class:`uring.watch.Sink`."""

    _engine: Engine
    _client: object
    """The connection, whose later commands must not overtake this one."""
    _arguments: Lock
    _send: Callable[[bytes], None]
    _send_now: Callable[[bytes], None]
    """Sends a message that the client waits for."""
    _on_end: Callable[[], None]
    full: bool = field(default=False, init=False)
    """Always false, because there are at most three short messages."""
    _key: bytes = field(init=False)
    _folder: bytes = field(init=False)
    _token: int = field(default=0, init=False)
    _place: Place | None = field(default=None, init=False)
    """None unless the client waits."""
    _subscription: Subscription | None = field(default=None, init=False)
    _has_replied: bool = field(default=False, init=False)
    _is_closed: bool = field(default=False, init=False)

    def __attrs_post_init__(self) -> None:
        """Raises BadRequest."""
        given = self._arguments
        if given.token and (given.ttl is not None or given.value):
            raise BadRequest("Lock with a token creates nothing; leave ttl and value out")
        self._key = given.key()
        self._folder = key_name(given.name + "/")

    def start(self) -> Deferred[None]:
        """Join the queue; fire when the command has its reply."""
        return Deferred.fromCoroutine(self._reporting_errors(self._join()))

    def close(self) -> None:
        """Send no more messages.  The key remains."""
        self._is_closed = True
        self._stop_watching()

    def resume(self) -> None:
        """Do nothing, because nothing is held back for a slow client."""

    async def _reporting_errors(self, work: Coroutine[Any, Any, None]) -> None:
        try:
            await work
        except UringError as error:
            self.ended(error, None)
        except Exception:
            _log.failure("a lock failed")
            self.ended(replies.INTERNAL, None)

    # -- the queue -------------------------------------------------------------------------------

    async def _join(self) -> None:
        rid = self._arguments.rid
        self._token, known, page = self._arguments.token, 0, None
        if not self._token:
            self._token, known, page = await self._create_key()
        place = await self._find_place(known, page) if self._token else None
        if place is None:
            self._end(replies.reply(rid, 404, None))
        elif not self._is_closed:
            self._has_replied = True
            data = {"token": self._token, "revision": place.revision, "ahead": place.ahead}
            self._send_now(replies.reply(rid, 200, data))
            self._watch(place)

    async def _create_key(self) -> tuple[int, int, RangeResult | None]:
        """Create the lease and the key in one log entry, unless an earlier attempt has.

        Return the token, which is 0 if the lease has ended, a revision at which the key exists,
        and the first page of the queue if it was read, too.
        """
        given, key = self._arguments, self._key
        put = Put(key, value_bytes(given.value), given.lease)
        # In the log of the nodes, all of them would read the queue.  On etcd, this saves a request.
        reads = (self._page(self._folder, FIRST_PAGE_KEYS),) if self._engine.is_remote else ()
        txn = Txn((Compare(key, "create", "=", 0),), (put, *reads), (Range(key),))
        # Without these permissions, the lease or the key would be left behind.
        self._engine.require(needed(Txn((), (put, self._page(self._folder, 1)))))
        commands: list[Command] = [txn]
        if given.ttl is not None:
            commands.insert(0, Grant(round(given.ttl * 1000), given.lease))
        answers: Deferred[Sequence[Any]] = Deferred()
        self._engine.submit(commands, answers.callback, None, self._client)
        *granted, result = await answers
        if isinstance(result, TxnResult):
            last: Any = result.results[-1]
            if result.succeeded:
                return result.revision, result.revision, last if reads else None
            return last.items[0].create_revision, result.revision, None
        if isinstance(result, Refused) and result.code == "conflict":
            ((lease, _),) = await read(self._engine, GetLease(given.lease))
            if not lease.alive:
                if not granted or not isinstance(granted[0], Refused | UringError):
                    return 0, 0, None
                result = granted[0]
        raise replies.to_error(result)

    def _page(self, start: bytes, limit: int) -> Range:
        return Range(max(start, self._folder + b"0"), self._folder + b"g", limit, keys_only=True)

    async def _find_place(self, known: int, page: RangeResult | None = None) -> Place | None:
        """Read the queue, or what follows its first ``page``; return None if the key is gone.

        Any state from revision ``known`` on will do, because keys can only leave the part of the
        queue before this one.  If it is 0, the read is linearizable.
        """
        first = self._page(self._folder, FIRST_PAGE_KEYS)
        if page is None:
            (page,) = await read(self._engine, first, stale=known > 0)
        if page.revision < known:
            (page,) = await read(self._engine, first)
        revision, exists, count = page.revision, False, 0
        nearest: list[tuple[int, bytes]] = []
        while True:
            for item in page.items:
                created = item.create_revision
                if item.name == self._key:
                    exists = created == self._token
                elif created < self._token and _is_in_queue(item, self._folder):
                    nearest.append((created, item.name))
                    count += 1
            if len(nearest) > REMEMBERED_KEYS:
                nearest = nlargest(REMEMBERED_KEYS, nearest)
            if not page.more:
                return Place(revision, count, {name for _, name in nearest}) if exists else None
            (page,) = await read(self._engine, self._page(page.items[-1].name + b"\0", PAGE_KEYS))

    async def _look_again(self, revision: int) -> None:
        place = await self._find_place(revision)
        if place is None:
            self._end(self._message("Lost", revision=self._engine.position().revision))
        elif not self._is_closed:
            if not place.ahead:
                self._send_now(self._message("Acquired", revision=place.revision))
            self._watch(place)

    # -- changes of the queue --------------------------------------------------------------------

    def _watch(self, place: Place) -> None:
        self._place = place if place.ahead else None
        if not self._is_closed:  # sending may have closed the connection
            prefix = self._folder if place.ahead else self._key
            watch = Watch(prefix=prefix, start=place.revision + 1)
            self._subscription = self._engine.watch(watch, self)

    def _stop_watching(self) -> None:
        subscription, self._subscription = self._subscription, None
        if subscription is not None:
            subscription.close()

    def on_events(self, batch: Sequence[Notification]) -> None:
        place = self._place
        for notification in batch:
            for event in notification.events:
                if type(event) is not Change or event.new:
                    continue
                if event.name == self._key:
                    self._end(self._message("Lost", revision=event.revision))
                    return
                if place is not None:
                    place.nearest.discard(event.name)
        if place is None or place.nearest:
            return
        self._place = None
        if place.ahead <= REMEMBERED_KEYS:
            self._send_now(self._message("Acquired", revision=batch[-1].revision))
        else:
            self._stop_watching()
            Deferred.fromCoroutine(self._reporting_errors(self._look_again(batch[-1].revision)))

    def ended(self, error: UringError, resume: int | None) -> None:
        if self._has_replied:
            self._end(self._message("Ended", code=error.status, error=replies.problem(error)))
        else:
            self._end(replies.refusal(self._arguments.rid, error))

    def subscribed(self, revision: int) -> None:
        """See Sink."""

    def compacted(self, revision: int, oldest: int) -> None:
        """See Sink."""

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        """See Sink."""

    def progress(self, revision: int) -> None:
        """See Sink."""

    def _message(self, name: str, **fields: Any) -> bytes:
        return dumps({name: {"rid": self._arguments.rid, **fields}})

    def _end(self, message: bytes) -> None:
        if not self._is_closed:
            self.close()
            self._on_end()
            self._send(message)
