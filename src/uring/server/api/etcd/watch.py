"""etcd's Watch service, which multiplexes several watches on one stream."""

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any

from attrs import define, field

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.messages import Code
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.watch import Notification, Sink, Subscription, Watch
from uring.errors import Forbidden, Unavailable, UringError
from uring.server.api.etcd.errors import EtcdError, translate
from uring.server.api.etcd.kv import bounds
from uring.server.api.etcd.response_header import header
from uring.server.api.etcd.streams import LOST_ELECTIONS, Stream
from uring.server.api.etcd.watch_events import (
    Responses,
    Selection,
    encode_id,
    encode_part,
    encode_responses,
    large_responses,
)

WATCHES_MAX = 4096
"""The maximum number of watches on one stream."""
NO_WATCH = -1
"""The watch ID in a response that applies to the whole stream, or that rejects a new watch."""


@define(eq=False)
class WatchStream:
    """Manages the watches of one Watch call."""

    engine: Engine
    stream: Stream
    watchers: dict[int, Watcher] = field(factory=dict, init=False)
    _ids: Iterator[int] = field(factory=count, init=False)

    def received(self, request: m.WatchRequest) -> None:
        if request.HasField("create_request"):
            reason = self._create(request.create_request)
            if reason:
                self._send(NO_WATCH, created=True, canceled=True, cancel_reason=reason)
        elif request.HasField("cancel_request"):
            watch_id = request.cancel_request.watch_id
            watcher = self.watchers.pop(watch_id, None)
            if watcher is not None:
                watcher.close()
                self._send(watch_id, canceled=True)
        elif all(each.is_up_to_date for each in self.watchers.values()):
            # This is a progress request, because it neither creates nor cancels a watch.  The
            # response guarantees that every event up to its revision has been sent, so only reply
            # if all watches are up to date.
            self._send(NO_WATCH)

    def _create(self, request: m.WatchCreateRequest) -> str:
        """Start a watch.  Return the reason if it is rejected, or else an empty string."""
        name, end = bounds(request.key or b"\0", request.range_end)
        if end and end <= name:
            return "mvcc: watcher range is empty"
        if request.watch_id and request.watch_id in self.watchers:
            return "mvcc: duplicate watch ID provided on the WatchStream"
        if len(self.watchers) >= WATCHES_MAX:
            return f"a stream can have at most {WATCHES_MAX} watches; open another one"
        watch_id = request.watch_id or next(each for each in self._ids if each not in self.watchers)
        oldest = self.engine.position().oldest_revision
        if 0 < request.start_revision < oldest:
            self._send(watch_id, created=True)
            self._send(watch_id, canceled=True, compact_revision=oldest)
            return ""
        options = frozenset(map(m.Filter, request.filters)), request.prev_kv, request.fragment
        selection = Selection(name, end, *options, self.stream.is_json)
        # A watcher does not keep its request, whose memory includes all fields that were ignored.
        watcher = Watcher(
            self, watch_id, selection, request.start_revision, request.progress_notify
        )
        self.watchers[watch_id] = watcher
        try:
            watcher.start()
        except Forbidden as error:
            del self.watchers[watch_id]
            return str(translate(error))
        return ""

    def waits_after(self, error: Exception) -> bool:
        """Return whether watches should stay on this node and resume after ``error``.

        They resume after a temporary error caused by a missing or newly elected leader.  Any other
        error closes the stream.
        """
        is_temporary = self.engine.is_member and not self.engine.is_current()
        may_wait = not self.stream.needs_leader or self.engine.is_current(LOST_ELECTIONS)
        return isinstance(error, Unavailable) and is_temporary and may_wait

    def end(self, error: Exception) -> None:
        """Close the stream and all of its watches with ``error``."""
        self.closed()
        if isinstance(error, Unavailable):
            self.stream.end(EtcdError(Code.UNAVAILABLE, str(translate(error))))
        else:
            self.stream.end(translate(error))

    def _send(self, watch_id: int, **fields: Any) -> None:
        self.stream.send(m.WatchResponse(header=header(self.engine), watch_id=watch_id, **fields))

    def resumed(self) -> None:
        for watcher in list(self.watchers.values()):
            watcher.resume()

    def closed(self) -> None:
        for watcher in self.watchers.values():
            watcher.close()
        self.watchers.clear()


@define(eq=False)
class Watcher(Sink):
    """Sends the events of one watch."""

    owner: WatchStream
    id: int
    selection: Selection
    start_revision: int
    wants_progress: bool
    next: int = field(init=False)
    """The revision to start or resume the watch from.  Earlier events have either been sent already
    or precede the start revision that the client asked for."""
    subscription: Subscription | None = field(default=None, init=False)
    _is_created: bool = field(default=False, init=False)
    """Whether the "created" response has been sent to the client."""
    _encoded_id: bytes = field(init=False)
    _parts: list[bytes] | None = field(default=None, init=False)
    """The events encoded so far for a revision that arrives in several parts, or else None."""

    def __attrs_post_init__(self) -> None:
        self.next = self.start_revision
        self._encoded_id = encode_id(self.id, self.selection.is_json)

    def start(self) -> None:
        """Start or resume the watch.  If this node isn't up to date, retry once it is."""
        engine = self.owner.engine
        # The engine can only watch prefixes, so use a prefix that covers the whole range.  Events
        # outside the range are filtered out later.
        watch = Watch(
            prefix=_common_prefix(self.selection.name, self.selection.end),
            # The engine can't start a watch at a future revision.  In that case, watch from the
            # current revision and let on_events() skip the early events.
            start=self.next if 0 < self.next <= engine.position().revision else None,
            progress=self.owner.stream.progress_seconds if self.wants_progress else 0.0,
            accepts_parts=True,
        )
        try:
            self.subscription = engine.watch(watch, self)
        except Unavailable as error:
            if not self.owner.waits_after(error):
                raise
            self._start_later()

    def _start_later(self) -> None:
        self.owner.engine.access.next_update().addCallback(self._start_again)

    def _start_again(self, result: None) -> None:
        if self.owner.watchers.get(self.id) is self:  # Skip a watch that the client has cancelled.
            try:
                self.start()
            except Exception as error:
                self.owner.end(error)

    @property
    def is_up_to_date(self) -> bool:
        """Whether the client has every event, so that it can be sent the current revision.

        This is false while the watch's start revision is in the future.  A client that reconnects
        resumes from the last revision it was sent, so it would otherwise resume too early.
        """
        is_live = self.subscription is not None and self.subscription.missing is None
        return is_live and self.start_revision <= self.owner.engine.position().revision

    def resume(self) -> None:
        if self.subscription is not None:
            self.subscription.resume()

    def close(self) -> None:
        if self.subscription is not None:
            self.subscription.close()

    @property
    def full(self) -> bool:
        return self.owner.stream.full

    def _send(self, revision: int | None, **fields: Any) -> None:
        response = m.WatchResponse(
            header=header(self.owner.engine, revision), watch_id=self.id, **fields
        )
        self.owner.stream.send(response)

    def subscribed(self, revision: int) -> None:
        if not self._is_created:
            self._is_created = True
            self._send(revision, created=True)

    def on_events(self, batch: Sequence[Notification]) -> bool:
        if batch[0].revision < self.next:  # Skip the events before the requested start revision.
            batch = [each for each in batch if each.revision >= self.next]
            if not batch:
                return False
        if batch[-1].has_more or self._parts is not None:
            return self._on_part(batch)
        key = (self.selection, len(batch))
        encoded = batch[0].encoded
        responses: Responses | None = encoded.get(key)
        if responses is None:
            responses = encoded[key] = encode_responses(self.owner.engine, self.selection, batch)
        for before, rest in responses:
            self.owner.stream.send_encoded(before + self._encoded_id + rest)
        return bool(responses)

    def _on_part(self, batch: Sequence[Notification]) -> bool:
        """Encode one batch of a large revision's events.  After the last batch, send them all.

        The batches are buffered because etcd's clients expect all of a revision's events together.
        """
        key = ("part", self.selection, len(batch))
        encoded = batch[0].encoded
        if key not in encoded:
            encoded[key] = encode_part(self.selection, batch)
        parts = [*(self._parts or ()), *encoded[key]]
        self._parts = parts if batch[-1].has_more else None
        if self._parts is None:
            about = self.owner.engine, self.selection, batch[0].revision, self._encoded_id
            for pieces in large_responses(*about, parts):
                self.owner.stream.send_pieces(pieces)
        return bool(parts)

    def progress(self, revision: int) -> None:
        if self.is_up_to_date:
            self._send(revision)

    def ended(self, error: UringError, resume: int | None) -> None:
        """Handle the end of the subscription.

        If the events that this watch needs next were compacted, cancel only this watch.  If the
        cluster temporarily has no leader, resume the watch once a leader is elected.  Otherwise,
        close the whole stream, which makes the client resume all of its watches, on another node if
        necessary.
        """
        oldest = self.owner.engine.position().oldest_revision
        self._parts = None
        if resume is not None and resume < oldest:
            self.owner.watchers.pop(self.id, None)
            self._send(0, canceled=True, compact_revision=oldest)
        elif self.owner.waits_after(error):
            self.next = max(self.next, resume or 0)
            self._start_later()
        else:
            self.owner.end(error)


def _common_prefix(name: bytes, end: bytes) -> bytes:
    """Return the longest prefix that is shared by all key names in a range."""
    if not end or end == after(name):
        return name
    pairs = enumerate(zip(name, end, strict=False))
    size = next((place for place, (one, other) in pairs if one != other), len(name))
    return name[:size] or CLIENT
