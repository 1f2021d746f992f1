"""Multiplexes calls, watches and locks over one connection."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from uring.client.transport.commands import Command
from uring.client.transport.requests import Answer, Feed
from uring.utils.runtime.base import Cancellable, Future, Runtime, resolve
from uring.utils.runtime.network import READ_SECONDS


class Channel(Protocol):
    """A message channel: either a WebSocket or a link to an engine in this process."""

    @property
    def is_open(self) -> bool: ...
    def send(self, *messages: Any) -> None: ...
    def close(self) -> None: ...
    def abort(self, reason: str) -> None: ...


class Multiplexer(ABC):
    """Routes incoming messages by request ID (``rid``).

    A reply goes to the call that is waiting for it.  Other messages, such as watch events, go to
    the request's :class:`Feed`.
    """

    socket: Channel

    def __init__(self, runtime: Runtime, endpoint: str, on_close: Callable[[Any], None]) -> None:
        self.endpoint = endpoint
        self.closes_when_idle = False
        self._runtime = runtime
        self._on_close = on_close
        self._rid = 0
        self._calls: dict[int, tuple[Future[Any], float, Command]] = {}
        """The calls in flight, as (future, deadline, command) tuples keyed by request ID.  The
        future's result is the reply, or a string if no reply will arrive."""
        self._feeds: dict[int, Feed] = {}
        self._unsent: list[Any] = []
        self._timer: Cancellable | None = None
        """A single timer for the earliest deadline, because one timer per call would be
        too slow."""
        self._timer_at = float("inf")

    @abstractmethod
    def _message(self, name: str, rid: int, fields: Any) -> Any:
        """Encode a command as a message for :attr:`socket`."""

    @staticmethod
    def _decode(message: Any, /) -> Any:
        return message

    async def call(self, command: Command, fields: Any, limit: float) -> Answer:
        self._rid = rid = self._rid + 1
        reply = self._runtime.future()
        deadline = self._runtime.seconds() + limit
        if deadline < self._timer_at:
            self._set_timer(deadline)
        if command.feed is not None:
            self._attach(rid, command.feed)
        command.was_sent = True
        is_alone = not self._calls
        self._calls[rid] = reply, deadline, command
        code = 0
        try:
            self._send(self._message(command.name, rid, fields), is_alone)
            found = await reply
            if type(found) is str:
                raise command.unanswered(
                    found or f"no answer from {self.endpoint} in {limit:.3g} s"
                )
            code = found["code"]
            return Answer(rid, code, found.get("data"), found.get("error"))
        finally:
            del self._calls[rid]
            if code != 200 and rid in self._feeds:
                self._feeds[rid].close()
            if self.closes_when_idle:
                self._close_if_idle()

    def subscribe(self, name: str, fields: dict[str, Any], feed: Feed) -> None:
        self._rid = rid = self._rid + 1
        message = self._message(name, rid, fields)
        self._attach(rid, feed)
        self._send(message, False)

    def retire(self) -> None:
        """Close this connection once it is idle, moving its streams elsewhere if possible."""
        self.closes_when_idle = True
        for feed in list(self._feeds.values()):
            if feed.can_move:
                feed.end()
        self._close_if_idle()

    def end_feeds(self) -> None:
        for feed in list(self._feeds.values()):
            feed.end()

    def give_up(self) -> None:
        """End all streams, and fail the calls that are safe to retry.  Other calls keep waiting."""
        for reply, _, command in list(self._calls.values()):
            if command.is_read or command.repeatable:
                resolve(reply, f"{self.endpoint} is not responding")
        self.end_feeds()

    def _attach(self, rid: int, feed: Feed) -> None:
        self._feeds[rid] = feed
        feed.open(partial(self._detach, rid))

    def _detach(self, rid: int) -> None:
        del self._feeds[rid]
        self._send(self._message("Cancel", rid, {}), False)
        if self.closes_when_idle:
            self._close_if_idle()

    def _close_if_idle(self) -> None:
        if not self._calls and not self._feeds:
            self._flush()
            self.socket.close()

    def _send(self, message: Any, at_once: bool) -> None:
        """Send ``message`` immediately if ``at_once`` is True.

        Otherwise, it is batched with the other messages from this event loop iteration.
        """
        if self.socket.is_open:
            self._unsent.append(message)
            if at_once:
                self._flush()
            elif len(self._unsent) == 1:
                self._runtime.call_soon(self._flush)

    def _flush(self) -> None:
        unsent, self._unsent = self._unsent, []
        if unsent and self.socket.is_open:
            self.socket.send(*unsent)

    def _set_timer(self, deadline: float) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._timer = None
        self._timer_at = deadline
        if deadline != float("inf"):
            wait = max(0.0, deadline - self._runtime.seconds())
            self._timer = self._runtime.call_later(wait, self._expire)

    def _expire(self, is_repeated: bool = False) -> None:
        now = self._runtime.seconds()
        calls = list(self._calls.values())
        # If the timer fired late, this process was paused, and replies may be waiting in the
        # socket.  Allow time to read them before failing any calls.
        if now > self._timer_at + READ_SECONDS and not is_repeated:
            self._timer = self._runtime.call_later(READ_SECONDS, partial(self._expire, True))
            return
        self._set_timer(min((each for _, each, _ in calls if each > now), default=float("inf")))
        for reply, deadline, _ in calls:
            if deadline <= now:
                resolve(reply, "")

    def received(self, sent: Any) -> None:
        try:
            message = self._decode(sent)
            is_reply = "code" in message
            rid = (message if is_reply else next(iter(message.values()))).get("rid")
            call = self._calls.get(rid) if is_reply else None
            feed = self._feeds.get(rid)
        except ValueError, TypeError, AttributeError, StopIteration:
            self.socket.abort("it does not respond like a uring node")
            return
        if call is not None:
            resolve(call[0], message)
        elif feed is not None:
            feed.on_message(message)
        elif rid is None:
            self._unsolicited(message)

    def _unsolicited(self, message: dict[str, Any]) -> None:
        """Handle a message that belongs to no request."""
        return

    def lost(self, reason: str) -> None:
        """Fail all pending calls and end all streams, because the connection was lost."""
        self._set_timer(float("inf"))
        self._on_close(self)
        self.end_feeds()
        for reply, _, _ in list(self._calls.values()):
            resolve(reply, f"the connection to {self.endpoint} was lost ({reason})")
