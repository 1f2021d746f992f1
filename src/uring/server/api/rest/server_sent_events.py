"""GET /watch, which streams a watch as server-sent events until either side closes it."""

from collections.abc import Sequence
from typing import Any

from attrs import define, evolve, field
from twisted.internet.defer import Deferred
from twisted.internet.interfaces import IPushProducer
from twisted.web.http import Request
from zope.interface import implementer

from uring.core.engine.interface import Engine
from uring.core.watch import Notification, Subscription, Watch
from uring.errors import BadRequest, UringError
from uring.request_handlers.encoding import replies
from uring.request_handlers.encoding.values import dumps
from uring.request_handlers.encoding.watch_events import event_texts, last_of_revisions
from uring.request_handlers.websocket.messages import WatchArguments
from uring.request_handlers.websocket.subscriptions import make_watch
from uring.server.api.rest.parameters import parse_query


def serve_events(request: Request, engine: Engine) -> Deferred[bytes] | bytes:
    """Respond with an event stream, and return a Deferred that fires when the stream ends.

    Raises UringError if the watch can't be started, for example because a parameter is invalid.
    """
    arguments = parse_query(request.uri, WatchArguments, strict=True)
    watch = _resumed(request, arguments.channel, make_watch(arguments))
    if request.method == b"HEAD":
        request.setHeader(b"Content-Type", b"text/event-stream")
        return b""
    stream = EventStream(request, arguments.channel, watch)
    stream.subscription = engine.watch(watch, stream)
    # Twisted also calls a registered producer's stopProducing() when the client disconnects.
    request.registerProducer(stream, True)
    return stream.done


def _resumed(request: Request, channel: str, watch: Watch) -> Watch:
    """Return ``watch``, adjusted to resume after the request's Last-Event-ID if it has one."""
    last_event = request.getHeader(b"last-event-id")
    if last_event is None:
        return watch
    text = last_event.decode("latin-1")
    if not (text.isascii() and text.isdecimal() and int(text[:20]) < (1 << 63) - 1):
        raise BadRequest("Last-Event-ID must be a revision, an integer from 0")
    # A reconnecting browser resumes after the last event it received, instead of starting over.
    # Events on the "uring" channel have no IDs, so ignore Last-Event-ID for that channel.
    start = watch.start if channel == "uring" else int(text) + 1
    return evolve(watch, start=start, begins_with_snapshot=False)


@implementer(IPushProducer)
@define(eq=False)
class EventStream:
    """Writes one subscription's events to the HTTP response."""

    request: Any
    channel: str
    watch: Watch
    subscription: Subscription | None = None
    full: bool = False
    done: Deferred[bytes] = field(init=False)
    _over: bool = False

    def __attrs_post_init__(self) -> None:
        self.done = Deferred(lambda _: self.stopProducing())

    # -- messages of the subscription -------------------------------------------------------------

    def subscribed(self, revision: int) -> None:
        self.request.setHeader(b"Content-Type", b"text/event-stream")
        self.request.setHeader(b"X-Accel-Buffering", b"no")  # Stop nginx from buffering the events.
        # Send the revision as an event ID, so that the client can resume even if the connection
        # breaks before the first change.
        is_live = self.watch.start is None and not self.watch.begins_with_snapshot
        is_kept = is_live and self.channel != "uring"
        self._write("subscribed", {"revision": revision}, revision if is_kept else None)

    def on_events(self, batch: Sequence[Notification]) -> bool:
        if self._over:
            return False
        parts = []
        # An event's ID is its revision, and a client resumes at the next revision.  So only the
        # last event of each revision gets an ID.  Otherwise, a client that reconnects could miss
        # the rest of a revision's events.
        last = last_of_revisions(batch)
        for notification in batch:
            texts = event_texts(self.channel, notification)
            parts += [b"data: %b\n\n" % text for text in texts]
            if texts and last.get(notification.revision) is notification:
                parts.insert(-1, b"id: %d\n" % notification.revision)
        self.request.write(b"".join(parts))
        return bool(parts)

    def compacted(self, revision: int, oldest: int) -> None:
        self._write("compacted", {"revision": revision, "oldest": oldest})

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        piece = {"revision": revision, "items": items, "last": last}
        self._write("snapshot", piece, revision if last else None)

    def progress(self, revision: int) -> None:
        kept = self.channel != "uring"
        self._write("progress", {"revision": revision}, revision if kept else None)

    def ended(self, error: UringError, resume: int | None) -> None:
        about: dict[str, Any] = {"code": error.status, "error": replies.problem(error)}
        if resume is not None:
            about["from"] = resume
        self._write("ended", about)
        self.stopProducing()
        if not self.done.called:
            self.done.callback(b"")

    def _write(self, event: str, data: dict[str, Any], number: int | None = None) -> None:
        if self._over:
            return
        text = dumps({"channel": self.channel, **data})
        line = b"" if number is None else b"id: %d\n" % number
        self.request.write(b"event: %b\n%bdata: %b\n\n" % (event.encode(), line, text))

    # -- the transport ----------------------------------------------------------------------------

    def pauseProducing(self) -> None:
        self.full = True

    def resumeProducing(self) -> None:
        self.full = False
        if self.subscription is not None:
            self.subscription.resume()

    def stopProducing(self) -> None:
        if self._over:
            return
        self._over = True
        if self.subscription is not None:
            self.subscription.close()
            self.request.unregisterProducer()
