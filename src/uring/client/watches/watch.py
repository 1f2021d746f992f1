"""A watch that resumes on another node when its connection is lost, without missing a change."""

import re
from datetime import timedelta
from typing import Any, Self

from attrs import define, field, frozen

from uring.client.context import Context
from uring.client.errors import InvalidValue, TlsNotSpoken, error_from
from uring.client.results import Item, parse_item
from uring.client.transport.requests import Feed
from uring.client.watches.sources import open_watch
from uring.client.watches.subscription import Subscription
from uring.core.recipes.known_cluster import KnownCluster
from uring.core.recipes.values import Value, from_json, key_from_json
from uring.errors import Forbidden, InternalError, Unauthorized, Unavailable, UringError
from uring.utils.backoff import backoff_delay
from uring.utils.runtime.base import Condition, Task

CHANNELS = ("kv", "mring", "uring")
PROGRESS_SECONDS = 5
"""How often a node reports its revision while nothing changes."""
ETCD_SILENCE_SECONDS = 3 * PROGRESS_SECONDS
"""How long a watch on etcd may be silent before it counts as disconnected."""
PAUSE_SECONDS = 0.05
PAUSE_SECONDS_MAX = 1.0
REJECTED_SECONDS = 5.0
"""How long a watch retries after Unauthorized or InternalError before raising the error.

Retrying is worthwhile because a lagging node may not know a new token yet, and an internal error
may affect only one node.
"""
WAITING_MAX = 1000
"""How many unread changes a watch buffers.  When the buffer is full, the watch pauses until half of
the changes have been read.
"""
_KEY_KINDS = {"Put": "put", "Cas": "put", "Delete": "delete", "CasConflict": "conflict"}


@frozen
class Change:
    """A single change reported by a watch.

    :ivar channel: The channel being watched: "kv", "mring" or "uring".
    :ivar revision: The revision at which the change happened.
    :ivar event: The event as the node sent it, such as ``{"Put": {"key": "a", "new": "1", ...}}``.
        See docs/reference/websocket.md#watches for all event types.
    """

    channel: str
    revision: int
    event: dict[str, Any]

    @property
    def kind(self) -> str:
        """The kind of change: "put", "delete", or "conflict" for a ``cas`` that failed.

        On the other channels, this is the event's name in snake case, such as "node_added".
        """
        (name,) = self.event
        return _KEY_KINDS.get(name) or re.sub(r"\B(?=[A-Z])", "_", name).lower()

    @property
    def key(self) -> str:
        """The key, or an empty string if the change is not about a key."""
        return key_from_json(self._fields["key"]) if self.channel == "kv" else ""

    @property
    def value(self) -> Value | None:
        """The new value of a "put", as ``get`` would return it.  For other kinds, this is None."""
        return from_json(self._fields["new"]) if self.kind == "put" else None

    @property
    def _fields(self) -> Any:
        (fields,) = self.event.values()
        return fields


@frozen
class Snapshot:
    """A part of the complete state that a watch reports, such as all keys under its prefix.

    A watch sends a snapshot if you ask for one, if the cluster has already discarded the changes
    that the watch would report next, or if the cluster was replaced.  A large snapshot arrives in
    several parts.

    :ivar revision: The revision at which the state was read.
    :ivar items: The entries in this part, as the node sent them.
    :ivar begins: True for the first part.  When you receive it, discard any state that you have
        built up so far.
    :ivar ends: True for the last part.
    """

    revision: int
    items: tuple[dict[str, Any], ...]
    begins: bool
    ends: bool

    @property
    def keys(self) -> tuple[Item, ...]:
        """An :class:`Item` for each key in this part.  A snapshot of the ring has none."""
        return tuple(parse_item(each) for each in self.items if "key" in each)


News = Change | Snapshot


@define(eq=False)
class Watch(Subscription[News]):
    """An asynchronous iterator over changes, returned by :meth:`uring.client.Client.watch`.

    It yields :class:`Change` and :class:`Snapshot` objects until it is closed.  Use ``async with``
    to start and close the watch.

    A watch reports the changes made after you enter its ``with`` block.  If no node accepts it
    within the client's ``timeout``, it begins with a ``Snapshot``.  It supports only one reader,
    and a slow reader blocks no other calls.

    Iteration can raise ``BadRequest`` or ``Forbidden``.  It raises ``Unauthorized`` or
    ``InternalError`` only if the problem persists for five seconds, and ``TooManyFailures`` if a
    node throttles its invalid token.
    """

    _context: Context
    prefix: str = ""
    """The prefix of the keys being watched."""
    next: int | None = None
    """The next revision to be read.  To resume, pass it as ``start`` to a new watch."""
    _snapshot: bool = False
    _next: int | None = field(init=False)
    """The first revision that has not been fully received.  A reconnected watch resumes there."""
    _received_of_next: int = field(default=0, init=False)
    """The number of changes already received from revision ``_next``."""
    _repeated: int = field(default=0, init=False)
    """The number of already received changes that the node will resend after a reconnection."""
    _end: Exception | None = field(factory=StopAsyncIteration, init=False)  # cleared by start()
    _running: Task[None] | None = field(default=None, init=False)
    _feed: Feed = field(init=False)
    _state_changed: Condition = field(init=False)
    """Notified when a subscription starts or ends, and when a full buffer has room again."""
    _begins: bool = field(default=True, init=False)
    """Whether the next snapshot message is the first part of its snapshot."""
    _heard_at: float = field(default=0.0, init=False)
    _is_full: bool = field(default=False, init=False)
    _subscribed: bool = field(default=False, init=False)
    """Whether the node has accepted the current subscription."""
    _subscriptions: int = field(default=0, init=False)
    """The number of subscriptions that nodes have accepted so far."""
    _rejection: UringError | None = field(default=None, init=False)
    """The error, such as Unauthorized or InternalError, that ended the current subscription."""
    _is_refused: bool = field(default=False, init=False)
    """Whether the current subscription ended with an error that every node would return."""
    _failure: UringError | None = field(default=None, init=False)
    """The latest error of any kind since a node last accepted the watch."""
    _cluster: KnownCluster = field(init=False)
    _generation: int = field(default=0, init=False)
    """The generation of the cluster to which ``_next`` refers."""

    def __attrs_post_init__(self) -> None:
        self._next = self.next
        self._state_changed = Condition(self._context.runtime)
        self._feed = Feed(self._received, self._state_changed.notify)

    @property
    def is_connected(self) -> bool:
        """Whether the watch is currently connected to a node."""
        return self._subscribed and self._feed.is_open

    @property
    def _has_ended(self) -> bool:
        return self._end is not None

    def __aiter__(self) -> Self:
        self.start()
        return self

    async def __aenter__(self) -> Self:
        """Start the watch, and wait for a node to accept it, so that no later change is missed.

        If no node does within the client's timeout, the watch begins with a :class:`Snapshot`.
        """
        self.start()
        try:
            if self._next is None and not self._snapshot:
                await self._state_changed.until(
                    lambda: self._subscribed or self._end, self._context.timeout
                )
                self._fall_back_to_snapshot()
        except BaseException:
            await self.close()
            raise
        return self

    def _fall_back_to_snapshot(self) -> None:
        """Ask for a snapshot if the watch still has no revision to begin at."""
        if self._next is None and not self._snapshot and self.channel != "uring":
            self._snapshot = True
            self._feed.end()  # a pending request did not ask for it

    async def __aexit__(self, *raised: object) -> None:
        await self.close()

    async def read(self, timeout: float | timedelta | None = None) -> News | None:
        """Wait for the next :class:`Change` or :class:`Snapshot`, and return it.

        Returns None if nothing arrives within ``timeout`` seconds, or if the watch is closed.
        """
        if isinstance(timeout, timedelta):
            timeout = timeout.total_seconds()
        if self._running is None and not self._queue:
            self.start()
        if await self._changed.until(lambda: self._queue or self._end, timeout):
            return await anext(self, None)
        return None

    def _take(self) -> News:
        entry: Any = self._queue.popleft()
        news, self.next = entry
        if self._is_full and len(self._queue) <= WAITING_MAX // 2:
            self._is_full = False
            self._state_changed.notify()
        return news

    def start(self) -> None:
        """Start the watch in the background.  Iterating over it calls this method automatically."""
        if isinstance(self._end, StopAsyncIteration):
            self._end = None
            self._context.state.resources[self] = None
            if self._running is None or self._cluster is not self._context.transport.cluster:
                self._cluster = self._context.transport.cluster
                self._generation = self._cluster.generation
            self._running = self._context.runtime.start(self._run())

    async def close(self) -> None:
        """Close the watch.  Changes that were already received can still be read."""
        self._stop()

    async def _dispose(self) -> None:
        self._stop()

    def _stop(self) -> None:
        self._feed.close()
        if self._running is not None:
            self._running.cancel()
        self._finish()
        self._state_changed.notify()

    async def _run(self) -> None:
        runtime = self._context.runtime
        try:
            await self._subscribe_again_and_again()
        except Exception as error:
            if not isinstance(error, runtime.Cancelled):
                self._finish(error)
                self._state_changed.notify()

    async def _subscribe_again_and_again(self) -> None:
        runtime = self._context.runtime
        transport = self._context.transport
        retries = 0
        rejected_for = 0.0
        deadline = runtime.seconds() + self._context.timeout
        while self._end is None:
            if runtime.seconds() > deadline:  # for a watch that is read without a block
                self._fall_back_to_snapshot()
            self._subscribed = False
            self._rejection = None
            self._is_refused = False
            moves = transport.moves
            resumed_at = self._next
            await self._try_to_subscribe()
            if self._has_ended:
                return
            if self._is_refused:
                # Stay on this node, because a move would interrupt the client's other watches.
                await runtime.sleep(PAUSE_SECONDS_MAX)
                transport.reload_token()
                continue
            if self._is_full:
                await self._state_changed.until(lambda: not self._is_full)
                continue
            transport.move_on_after(moves)
            if self._next != resumed_at:
                retries = 0
                rejected_for = 0.0
            retries += 1
            if self._subscribed and self._rejection is None:
                retries = 0
                rejected_for = 0.0
            pause = backoff_delay(retries, PAUSE_SECONDS, PAUSE_SECONDS_MAX)
            if self._rejection is not None:
                transport.reload_token()
                if rejected_for >= REJECTED_SECONDS:
                    self._handle_refusal(self._rejection)
                    if self._end is not None:
                        return
                rejected_for += pause
            await runtime.sleep(pause)

    async def _try_to_subscribe(self) -> None:
        try:
            await self._subscribe()
        except Unavailable as error:
            self._context.runtime.log.debug("moving a watch to another node: {error}", error=error)
            self._failure = error
            if isinstance(error, TlsNotSpoken) and not self._context.transport.has_reached_cluster:
                self._rejection = error  # the address is wrong, so waiting would hide that
        except UringError as error:
            self._rejection = error
            self._failure = error

    async def _subscribe(self) -> None:
        """Subscribe on the current node, and wait until that subscription ends."""
        if self._is_outdated:
            self._start_over()
        fields: dict[str, Any] = {"channel": self.channel, "progress": PROGRESS_SECONDS}
        if self.prefix:
            fields["prefix"] = self.prefix
        if self.channel != "uring":
            if self._snapshot:
                fields["snapshot"] = True
                self._begins = True
            elif self._next is not None:
                fields["from"] = self._next
        self._repeated = self._received_of_next
        self._feed.can_move = self.channel != "uring"
        seconds = self._context.runtime.seconds
        had_snapshot = self._snapshot
        await open_watch(self._context, fields, self._feed)
        if self._is_outdated or (self._snapshot and not had_snapshot):
            self._feed.close()
        if self._context.etcd is None:
            await self._state_changed.until(lambda: not self._feed.is_open)
        self._heard_at = seconds()
        while (
            self._feed.is_open and (left := self._heard_at + ETCD_SILENCE_SECONDS - seconds()) > 0
        ):
            await self._state_changed.wait(left)
        self._feed.close()

    @property
    def _is_outdated(self) -> bool:
        return self._generation != self._cluster.generation

    def _start_over(self) -> None:
        """Ask for a snapshot, because the previous cluster's revisions mean nothing here."""
        self._generation = self._cluster.generation
        self._snapshot = self.channel != "uring"
        self._next = None
        self._received_of_next = 0

    def _received(self, message: dict[str, Any]) -> None:
        if self._is_outdated:
            self._feed.end()
            return
        self._heard_at = self._context.runtime.seconds()
        match message:
            case {"Msg": body}:
                self._cluster.answered(body.get("revision", 0))
                self._add_change(body.get("revision", 0), body["msg"], "more" in body)
            case {"Snapshot": body}:
                self._cluster.answered(body["revision"])
                self._add_piece(body)
            case {"Progress": {"revision": revision}}:
                self._cluster.answered(revision)
                if self.channel != "uring":
                    if revision >= (self._next or 0):  # ignore progress from a lagging node
                        self._next = revision + 1
                        self._received_of_next = 0
                        self._repeated = 0
                    self._advance()
            case {"Subscribed": body}:
                self._cluster.answered(body.get("revision", 0))
                self._subscribed = True
                self._subscriptions += 1
                self._failure = None
                if self._next is None and not self._snapshot and self.channel != "uring":
                    self._next = body["revision"] + 1
                    self._advance()
                self._state_changed.notify()
            case {"Compacted": _}:  # the node sends a snapshot instead of the lost history
                self._snapshot = True
                self._begins = True
            case {"Ended": body}:
                error = error_from(body.get("code", Unavailable.status), body.get("error"))
                self._context.runtime.log.debug("a subscription was closed: {error}", error=error)
                self._refused(error, is_final=isinstance(error, Forbidden))
            case {"code": int(code)} if code >= 400:
                error = error_from(code, message.get("error"))
                self._refused(error, is_final=not isinstance(error, Unavailable))

    def _advance(self) -> None:
        """Advance :attr:`next` to the latest received position, if no changes are left unread."""
        if not self._queue:
            self.next = self._next

    def _add_change(self, revision: int, event: dict[str, Any], has_more: bool) -> None:
        """Buffer a change.  ``has_more`` is True if more changes follow in the same revision."""
        if self.channel != "uring" and "CasConflict" not in event:  # a failed cas changes no data
            if self._next is not None and revision < self._next:
                return  # a duplicate
            if self._repeated:
                self._repeated -= 1
                return
            self._next = revision + (not has_more)
            self._received_of_next = self._received_of_next + 1 if has_more else 0
        self._put(Change(self.channel, revision, event))

    def _add_piece(self, body: dict[str, Any]) -> None:
        piece = Snapshot(body["revision"], tuple(body["items"]), self._begins, body["last"])
        self._begins = False
        self._feed.can_move = piece.ends
        if piece.ends:
            self._snapshot = False
            self._next = piece.revision + 1
            self._received_of_next = 0
            self._repeated = 0
        self._put(piece)

    def _refused(self, error: UringError, is_final: bool) -> None:
        """End the current subscription after ``error``, so that the watch tries another node.

        ``is_final`` means that no other node would accept the watch, unless the error may be
        specific to this node.
        """
        self._failure = error
        if isinstance(error, Unauthorized | InternalError):
            self._rejection = error
        elif is_final:
            self._is_refused = True
            self._handle_refusal(error)
        self._feed.end()

    def _handle_refusal(self, error: UringError) -> None:
        """End the watch with an error that a failover does not fix."""
        self._feed.close()
        self._context.transport.reload_token()  # the caller may start another watch
        self._finish(error)
        self._state_changed.notify()

    def _put(self, news: News) -> None:
        entry: Any = news, self._next
        self._queue.append(entry)
        # Pause the watch if the buffer is full, except during a snapshot, which cannot be resumed.
        if len(self._queue) >= WAITING_MAX and not self._snapshot:
            self._is_full = True
            self._feed.end()
        self._changed.notify()


def watch(
    context: Context, channel: str, prefix: str, start: int | None, snapshot: bool = False
) -> Watch:
    """Return a new watch without starting it; see :meth:`uring.client.Client.watch`."""
    if channel not in CHANNELS:
        # Treat the argument as a key prefix, but only if it has a slash.  Without a slash, it could
        # be a misspelt channel name.
        if prefix or "/" not in channel:
            raise InvalidValue(
                f'the channel must be "kv", "mring" or "uring", not {channel!r}; to watch keys, '
                f"write watch(prefix={prefix or channel!r})"
            )
        prefix = channel
        channel = "kv"
    return Watch(Condition(context.runtime), channel, context, prefix, start, snapshot)
