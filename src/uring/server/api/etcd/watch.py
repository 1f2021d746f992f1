"""etcd's service Watch: several watches on one stream."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count
from typing import Any

from attrs import define, field

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol import messages as m
from uring.core.etcd_protocol.messages import Code
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import CLIENT
from uring.core.watch import Notification, Subscription, Watch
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
"""The most watches on one stream."""
NO_WATCH = -1
"""The ID in responses that do not belong to a watch, or that refuse one."""


@define(eq=False)
class WatchStream:
    """The watches of one call."""

    engine: Engine
    stream: Stream
    watchers: dict[int, Watcher] = field(factory=dict, init=False)
    _ids: Iterator[int] = field(factory=count, init=False)

    def received(self, request: m.WatchRequest) -> None:
        if request.create_request is not None:
            reason = self._create(request.create_request)
            if reason:
                self._send(NO_WATCH, created=True, canceled=True, cancel_reason=reason)
        elif request.cancel_request is not None:
            watch_id = request.cancel_request.watch_id
            watcher = self.watchers.pop(watch_id, None)
            if watcher is not None:
                watcher.close()
                self._send(watch_id, canceled=True)
        elif all(each.is_up_to_date for each in self.watchers.values()):
            # A progress request.  The response promises all events up to its revision.
            self._send(NO_WATCH)

    def _create(self, request: m.WatchCreateRequest) -> str:
        """Start a watch, or return the reason why it is refused."""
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
        options = frozenset(request.filters), request.prev_kv, request.fragment
        selection = Selection(name, end, *options, self.stream.is_json)
        watcher = self.watchers[watch_id] = Watcher(self, request, watch_id, selection)
        try:
            watcher.start()
        except Forbidden as error:
            del self.watchers[watch_id]
            return str(translate(error))
        return ""

    def waits_after(self, error: Exception) -> bool:
        """Tell whether watches continue here after ``error``: there is no leader, or a new one."""
        is_temporary = self.engine.is_member and not self.engine.is_current()
        may_wait = not self.stream.needs_leader or self.engine.is_current(LOST_ELECTIONS)
        return isinstance(error, Unavailable) and is_temporary and may_wait

    def end(self, error: Exception) -> None:
        """End the stream and all its watches."""
        self.closed()
        if isinstance(error, Unavailable):
            self.stream.end(EtcdError(Code.UNAVAILABLE, str(translate(error))))
        else:
            self.stream.end(translate(error))

    def _send(self, watch_id: int, **fields: Any) -> None:
        self.stream.send(m.WatchResponse(header(self.engine), watch_id, **fields))

    def resumed(self) -> None:
        for watcher in list(self.watchers.values()):
            watcher.resume()

    def closed(self) -> None:
        for watcher in self.watchers.values():
            watcher.close()
        self.watchers.clear()


@define(eq=False)
class Watcher:
    """Sends the events of one watch.  Implements :class:`uring.core.watch.Sink`."""

    owner: WatchStream
    request: m.WatchCreateRequest
    id: int
    selection: Selection
    next: int = field(init=False)
    """The first revision that the client wants and has not got, as far as it is known."""
    subscription: Subscription | None = field(default=None, init=False)
    _is_created: bool = field(default=False, init=False)
    """Whether the client knows that the watch exists."""
    _encoded_id: bytes = field(init=False)
    _parts: list[bytes] | None = field(default=None, init=False)
    """The encoded events of a large revision so far; None between two revisions."""

    def __attrs_post_init__(self) -> None:
        self.next = self.request.start_revision
        self._encoded_id = encode_id(self.id, self.selection.is_json)

    def start(self) -> None:
        """Begin or continue the watch as soon as this node has the newest state."""
        engine = self.owner.engine
        # The watch includes all events of the range; others are filtered later.
        watch = Watch(
            prefix=_common_prefix(self.selection.name, self.selection.end),
            # A client may wait for a revision in the future, which the hub does not support.
            start=self.next if 0 < self.next <= engine.position().revision else None,
            progress=self.owner.stream.progress_seconds if self.request.progress_notify else 0.0,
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
        if self.owner.watchers.get(self.id) is self:  # the client has not cancelled it
            try:
                self.start()
            except Exception as error:
                self.owner.end(error)

    @property
    def is_up_to_date(self) -> bool:
        """Whether the client has all events, and may be told the present revision.

        It would take a revision before its start for the point at which to resume.
        """
        is_live = self.subscription is not None and self.subscription.missing is None
        return is_live and self.request.start_revision <= self.owner.engine.position().revision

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
        response = m.WatchResponse(header(self.owner.engine, revision), self.id, **fields)
        self.owner.stream.send(response)

    def subscribed(self, revision: int) -> None:
        if not self._is_created:
            self._is_created = True
            self._send(revision, created=True)

    def on_events(self, batch: Sequence[Notification]) -> bool:
        if batch[0].revision < self.next:  # the watch begins at a revision that was in the future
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
        """Encode a part of a large revision.  etcd sends all its events together."""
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

    def compacted(self, revision: int, oldest: int) -> None:
        """See Sink.  Called only for watches that can begin with a snapshot."""

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        """See Sink.  Called only for watches that can begin with a snapshot."""

    def progress(self, revision: int) -> None:
        if self.is_up_to_date:
            self._send(revision)

    def ended(self, error: UringError, resume: int | None) -> None:
        """Continue when there is a leader again.  Otherwise, end the whole stream.

        Clients then resume all watches of the stream, at another node if necessary.  If only the
        next changes of this watch were compacted, only this watch ends.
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
    """Return the longest prefix that all names in a range have."""
    if not end or end == after(name):
        return name
    pairs = enumerate(zip(name, end, strict=False))
    size = next((place for place, (one, other) in pairs if one != other), len(name))
    return name[:size] or CLIENT
