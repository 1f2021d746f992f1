"""etcd's service Watch: several watches on one stream."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import count, groupby
from operator import attrgetter
from typing import Any

from attrs import define, field

from uring.api.etcd.errors import Code, EtcdError, translate
from uring.api.etcd.headers import header
from uring.api.etcd.kv import bounds, to_kv
from uring.api.etcd.streams import Stream
from uring.engine.interface import Engine
from uring.errors import Forbidden, Unavailable, UringError
from uring.etcd_protocol.messages import (
    Event,
    KeyValue,
    WatchCreateRequest,
    WatchRequest,
    WatchResponse,
)
from uring.keyspace.changes import Change
from uring.keyspace.keys import after
from uring.keyspace.records import CLIENT
from uring.watch import Notification, Subscription, Watch

WATCHES_MAX = 4096
"""The most watches on one stream."""
PROGRESS_SECONDS = 60.0
"""The time without events after which a client with progress_notify gets the present revision."""
LOST_ELECTIONS = 3
"""Election time-outs without a leader after which a stream ends if its client needs a leader."""
RESPONSE_BYTES = 1 << 20
"""The most data of several transactions in one response.  Many clients accept at most 4 MiB."""
NO_WATCH = -1
"""The ID in responses that do not belong to a watch, or that refuse one."""


@define(eq=False)
class WatchStream:
    """The watches of one call."""

    engine: Engine
    stream: Stream
    watchers: dict[int, Watcher] = field(factory=dict, init=False)
    _ids: Iterator[int] = field(factory=count, init=False)

    def received(self, request: WatchRequest) -> None:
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

    def _create(self, request: WatchCreateRequest) -> str:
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
        watcher = self.watchers[watch_id] = Watcher(self, request, watch_id, name, end)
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
        self.stream.send(WatchResponse(header(self.engine), watch_id, **fields))

    def resumed(self) -> None:
        for watcher in list(self.watchers.values()):
            watcher.resume()

    def closed(self) -> None:
        for watcher in self.watchers.values():
            watcher.close()
        self.watchers.clear()


@define(eq=False)
class Watcher:
    """Sends the events of one watch.  Implements :class:`uring.watch.Sink`."""

    owner: WatchStream
    request: WatchCreateRequest
    id: int
    name: bytes
    end: bytes
    """The end of the range; empty for one key."""
    next: int = field(init=False)
    """The first revision that the client wants and has not got, as far as it is known."""
    subscription: Subscription | None = field(default=None, init=False)
    _is_created: bool = field(default=False, init=False)
    """Whether the client knows that the watch exists."""

    def __attrs_post_init__(self) -> None:
        self.next = self.request.start_revision

    def start(self) -> None:
        """Begin or continue the watch as soon as this node has the newest state."""
        engine = self.owner.engine
        # The watch includes all events of the range; others are filtered later.
        watch = Watch(
            prefix=_common_prefix(self.name, self.end),
            # A client may wait for a revision in the future, which the hub does not support.
            start=self.next if 0 < self.next <= engine.position().revision else None,
            progress=PROGRESS_SECONDS if self.request.progress_notify else 0.0,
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
        return self.subscription is not None and self.subscription.missing is None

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
        response = WatchResponse(header(self.owner.engine, revision), self.id, **fields)
        self.owner.stream.send(response)

    def subscribed(self, revision: int) -> None:
        if not self._is_created:
            self._is_created = True
            self._send(revision, created=True)

    def on_events(self, batch: Sequence[Notification]) -> bool:
        changes = [
            event
            for notification in batch
            for event in notification.events
            if type(event) is Change and self._is_wanted(event)
        ]
        may_split = self.request.fragment
        parts = list(_parts(changes, may_split))
        for part in parts:
            events = tuple(_event(change, self.request.prev_kv) for change in part)
            is_last = part is parts[-1]
            revision = (batch if is_last or may_split else part)[-1].revision
            self._send(revision, events=events, fragment=may_split and not is_last)
        return bool(parts)

    def _is_wanted(self, change: Change) -> bool:
        if change.revision < self.next:
            return False
        if not (self.name <= change.name < self.end if self.end else change.name == self.name):
            return False
        return ("NOPUT" if change.new else "NODELETE") not in self.request.filters

    def compacted(self, revision: int, oldest: int) -> None:
        """See Sink.  Called only for watches that can begin with a snapshot."""

    def snapshot(self, revision: int, items: Sequence[Any], last: bool) -> None:
        """See Sink.  Called only for watches that can begin with a snapshot."""

    def progress(self, revision: int) -> None:
        self._send(revision)

    def ended(self, error: UringError, resume: int | None) -> None:
        """Continue when there is a leader again.  Otherwise, end the whole stream.

        Clients then resume all watches of the stream, at another node if necessary.  If only the
        next changes of this watch were compacted, only this watch ends.
        """
        oldest = self.owner.engine.position().oldest_revision
        if resume is not None and resume < oldest:
            self.owner.watchers.pop(self.id, None)
            self._send(0, canceled=True, compact_revision=oldest)
        elif self.owner.waits_after(error):
            self.next = max(self.next, resume or 0)
            self._start_later()
        else:
            self.owner.end(error)


def _event(change: Change, with_previous: bool) -> Event:
    previous = to_kv(change.previous) if with_previous and change.previous else None
    if change.kv is None:
        deleted = KeyValue(change.name[1:], mod_revision=change.revision)
        return Event("DELETE", deleted, previous)
    return Event("PUT", to_kv(change.kv), previous)


def _parts(changes: Sequence[Change], may_split: bool) -> Iterator[list[Change]]:
    """Yield the changes for each response.  Only with ``may_split``, transactions are split."""
    part, size = list[Change](), 0
    for _, group in groupby(changes, id if may_split else attrgetter("revision")):
        added = list(group)
        added_size = sum(len(each.name) + len(each.new) + len(each.old) for each in added)
        if part and size + added_size > RESPONSE_BYTES:
            yield part
            part, size = [], 0
        part += added
        size += added_size
    if part:
        yield part


def _common_prefix(name: bytes, end: bytes) -> bytes:
    """Return the longest prefix that all names in a range have."""
    if not end or end == after(name):
        return name
    pairs = enumerate(zip(name, end, strict=False))
    size = next((place for place, (one, other) in pairs if one != other), len(name))
    return name[:size] or CLIENT
