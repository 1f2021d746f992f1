"""Tracks one WebSocket's subscriptions, watches and locks, and sends watch events to the client."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, Protocol

from attrs import define, evolve, field

from uring.core.engine.interface import Engine
from uring.core.recipes.rings.fields import name_problem
from uring.core.watch import Notification, Subscription, Watch
from uring.errors import BadRequest, NotFound, Unavailable, UringError
from uring.request_handlers.client_limits import Limits
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.encoding.watch_events import (
    CHANNELS,
    SNAPSHOTS,
    event_messages,
    message_tails,
)
from uring.request_handlers.websocket import messages as websocket_messages
from uring.request_handlers.websocket.messages import Subscribe, Unsubscribe, WatchArguments

type Send = Callable[[bytes], None]

PROGRESS_SECONDS_MAX = 3600.0


def make_watch(arguments: WatchArguments) -> Watch:
    """Build the engine's Watch from a client's arguments.  Raise BadRequest if they are invalid."""
    channel = arguments.channel
    start = arguments.start
    seconds = arguments.progress
    prefix = CHANNELS[channel]
    keys = (arguments.prefix or "").encode()
    if seconds and not 1 <= seconds <= PROGRESS_SECONDS_MAX:
        raise BadRequest(f"progress must be 0 (never) or 1 to {PROGRESS_SECONDS_MAX:.0f} seconds")
    if channel == "ring":
        if problem := name_problem(arguments.prefix or ""):
            raise BadRequest(f"the prefix of the channel ring must name a ring; {problem}")
        keys += b"/"
    elif keys and channel != "kv":
        raise BadRequest("only the channels kv and ring support prefixes; omit the prefix")
    if channel == "uring" and (start is not None or arguments.snapshot):
        raise BadRequest("the channel uring keeps no events: omit from and snapshot")
    if arguments.snapshot and start is not None:
        raise BadRequest("use either snapshot or from, not both")
    return Watch(
        prefix=prefix + keys,
        start=start,
        read_snapshot=partial(SNAPSHOTS[channel], prefix + keys),
        begins_with_snapshot=arguments.snapshot,
        progress=seconds,
        accepts_parts=True,
    )


@define(eq=False)
class SocketSink:
    """Sends one subscription's messages to the client.

    If the client subscribed without a request ID (rid), only events are sent.  Status messages such
    as Progress are omitted.
    """

    owner: Subscriptions
    forget: Callable[[], None]
    """Removes the subscription from its owner after it has ended."""
    about: dict[str, Any]
    """The fields included in every message: the channel, plus the rid and prefix if given."""
    head: bytes = b'{"Msg":{'
    """The opening bytes of each event message."""

    @property
    def full(self) -> bool:
        return self.owner.full()

    def subscribed(self, revision: int) -> None:
        self._send("Subscribed", revision=revision)

    def on_events(self, batch: Sequence[Notification]) -> bool:
        if self.owner.encode is not dumps:
            events = list(event_messages(self.about["channel"], batch))
            for event in events:
                self._send("Msg", **event)
            return bool(events)
        send = self.owner.send
        head = self.head
        # Each event is encoded once for all clients.  Only ``head``, with the rid, is per client.
        tails = message_tails(self.about["channel"], self.about.get("prefix"), batch)
        for tail in tails:
            send(head + tail)
        return bool(tails)

    def compacted(self, revision: int, oldest: int) -> None:
        self._send("Compacted", revision=revision, oldest=oldest)

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        self._send("Snapshot", revision=revision, items=items, last=last)

    def progress(self, revision: int) -> None:
        self._send("Progress", revision=revision)

    def ended(self, error: UringError, resume: int | None) -> None:
        self.forget()
        if "rid" not in self.about:
            self.owner.hang_up(str(error))
            return
        more = {} if resume is None else {"from": resume}
        self._send(
            "Ended", code=error.status, error=replies.problem(error), reason=str(error), **more
        )

    def _send(self, name: str, **more: Any) -> None:
        if "rid" in self.about:
            self.owner.send(self.owner.encode({name: {**self.about, **more}}))


class Stream(Protocol):
    """A watch, lock or worker, which keeps sending messages until it is closed."""

    def resume(self) -> None:
        """Resume sending, because the client's send buffer has room again."""

    def close(self) -> None: ...


@define(eq=False)
class Subscriptions:
    """A connection's subscriptions (by channel and prefix) and its watches and locks (by rid)."""

    engine: Engine
    limits: Limits
    send: Send
    full: Callable[[], bool]
    hang_up: Callable[[str], None]
    """Closes the connection with the given reason."""
    encode: replies.Encode = dumps
    _open: dict[tuple[str, str], Subscription] = field(factory=dict, init=False)
    by_rid: dict[int, Stream] = field(factory=dict, init=False)
    _is_closed: bool = field(default=False, init=False)

    def watch(self, arguments: websocket_messages.Watch) -> None:
        """Start a watch.  Raise a UringError if the request is invalid or the engine refuses it."""
        rid = arguments.rid
        watch = make_watch(arguments)
        self.check_room(rid)
        about = _about(rid, arguments.channel, arguments.prefix)
        sink = SocketSink(self, partial(self.cancel, rid), about, b'{"Msg":{"rid":%d,' % rid)
        self.add(rid, self.engine.watch(watch, sink))

    def check_room(self, rid: int) -> None:
        """Raise BadRequest if ``rid`` is in use, or there are too many watches and locks."""
        if rid in self.by_rid:
            raise BadRequest(
                f"a watch, lock or Join of this connection has the rid {rid}; use another"
            )
        if len(self.by_rid) >= self.limits.streams:
            raise BadRequest(
                f"a connection can have at most {self.limits.streams} watches and locks; open "
                "another connection"
            )

    def add(self, rid: int, stream: Stream) -> None:
        # Creating the stream can close the connection, if the stream's first message overflows a
        # slow client's send buffer.
        if self._is_closed:
            stream.close()
        else:
            self.by_rid[rid] = stream

    def cancel(self, rid: int) -> None:
        stream = self.by_rid.pop(rid, None)
        if stream is not None:
            stream.close()

    def subscribe(self, arguments: Subscribe) -> None:
        """Start a subscription, replacing any existing one for the same channel and prefix.

        Raises a UringError if the request is invalid, there are too many subscriptions, or the
        engine refuses the watch.
        """
        rid = arguments.rid
        channel = arguments.channel
        prefix = arguments.prefix
        if rid is None and (arguments.start is not None or arguments.snapshot):
            raise BadRequest("a subscription with from or snapshot needs a rid")
        name = (channel, prefix or "")
        existing = self._open.get(name)
        if existing is None and len(self._open) >= self.limits.subscriptions:
            raise BadRequest(
                f"a connection can have at most {self.limits.subscriptions} subscriptions; open "
                "another connection"
            )
        watch = make_watch(arguments)
        if existing is not None and watch.start is None and not watch.begins_with_snapshot:
            watch = evolve(watch, start=existing.missing)
        if rid is None:
            watch = evolve(watch, progress=0.0)
        sink = SocketSink(self, lambda: self._forget(sink), _about(rid, channel, prefix))
        try:
            subscription = self.engine.watch(watch, sink)
        except Unavailable as error:
            if rid is not None:
                raise
            self.hang_up(str(error))  # An error reply needs a rid, so close the connection instead.
            return
        if existing is not None:
            existing.close()
        self._open[name] = subscription

    def unsubscribe(self, arguments: Unsubscribe) -> None:
        """Close one subscription, or all of the channel's subscriptions if no prefix is given.

        Raises NotFound if there are none.
        """
        channel = arguments.channel
        prefix = arguments.prefix
        chosen = [name for name in self._open if name[0] == channel and prefix in (None, name[1])]
        if not chosen:
            raise NotFound(f"there is no subscription to {channel}")
        for name in chosen:
            self._open.pop(name).close()
        if arguments.rid is not None:
            about = _about(arguments.rid, channel, prefix)
            self.send(dumps({"Unsubscribed": about}))

    def _forget(self, sink: SocketSink) -> None:
        """Remove the subscription that ``sink`` belongs to, after it has ended."""
        self._open = {name: each for name, each in self._open.items() if each.sink is not sink}

    def resume(self) -> None:
        """Resume all subscriptions, because the client's send buffer has room again."""
        for stream in self._all():
            stream.resume()

    def close(self) -> None:
        self._is_closed = True
        for stream in self._all():
            stream.close()
        self._open.clear()
        self.by_rid.clear()

    def _all(self) -> list[Stream]:
        return [*self._open.values(), *self.by_rid.values()]


def _about(rid: int | None, channel: str, prefix: str | None) -> dict[str, Any]:
    about = {"rid": rid, "channel": channel, "prefix": prefix or None}
    return {name: value for name, value in about.items() if value is not None}
