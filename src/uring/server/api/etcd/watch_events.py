"""Encodes watch responses.  Watches with the same options share the encoded result."""

from collections.abc import Iterator, Sequence
from itertools import groupby
from operator import attrgetter
from typing import NamedTuple

from uring.core.engine.interface import Engine
from uring.core.etcd_protocol.encoding import Fields, to_json, to_json_items
from uring.core.etcd_protocol.messages import EventType, Filter, Response, WatchResponse
from uring.core.keyspace.changes import Change
from uring.core.watch import Notification
from uring.server.api.etcd.kv import to_kv
from uring.server.api.etcd.response_header import header

RESPONSE_BYTES = 1 << 20
"""The maximum size of a response that combines several transactions' events.  It is kept well below
4 MiB, because many clients reject larger messages."""
_FRAGMENT = WatchResponse(fragment=True).SerializeToString()

type Responses = Sequence[tuple[bytes, bytes]]
"""Encoded responses, each split into the bytes before and after the watch ID.  Watches can share
these responses, because each watch inserts its own ID when sending."""


class Selection(NamedTuple):
    """The watch options that affect its responses.

    Watches with equal selections get identical responses, except for the watch ID.
    """

    name: bytes
    end: bytes
    """The exclusive end of the key range, or empty when watching a single key."""
    filters: frozenset[Filter]
    with_previous: bool
    may_split: bool
    is_json: bool

    def includes(self, change: Change) -> bool:
        if not (self.name <= change.name < self.end if self.end else change.name == self.name):
            return False
        return (Filter.NOPUT if change.new else Filter.NODELETE) not in self.filters


def encode_id(watch_id: int, is_json: bool) -> bytes:
    if is_json:
        return b',"watch_id":"%d"' % watch_id if watch_id else b""
    return WatchResponse(watch_id=watch_id).SerializeToString()


def encode_responses(
    engine: Engine, selection: Selection, batch: Sequence[Notification]
) -> Responses:
    parts = list(_parts(_selected(selection, batch), selection.may_split))
    responses = []
    for part in parts:
        is_last = part is parts[-1]
        revision = (batch if is_last or selection.may_split else part)[-1].revision
        is_fragment = selection.may_split and not is_last
        before, opening, closing = _envelope(engine, selection, revision, is_fragment)
        responses.append((before, b"".join((opening, _encode_events(selection, part), closing))))
    return responses


def encode_part(selection: Selection, batch: Sequence[Notification]) -> list[bytes]:
    """Encode the events in one part of a large revision, for :func:`large_responses`."""
    return [_encode_events(selection, each) for each in _parts(_selected(selection, batch), True)]


def large_responses(
    engine: Engine, selection: Selection, revision: int, watch_id: bytes, parts: Sequence[bytes]
) -> Iterator[list[bytes]]:
    """Yield the watch responses for one large revision, each as a list of byte strings.

    ``parts`` are the revision's events, as encoded by :func:`encode_part`.
    """
    groups = [[each] for each in parts] if selection.may_split or not parts else [list(parts)]
    for group in groups:
        before, opening, closing = _envelope(engine, selection, revision, group is not groups[-1])
        separator = b"," if selection.is_json else b""
        rest = [piece for each in group[1:] for piece in (separator, each)]
        yield list(filter(None, (before + watch_id + opening, group[0], *rest, closing)))


def _selected(selection: Selection, batch: Sequence[Notification]) -> list[Change]:
    return [
        event
        for notification in batch
        for event in notification.events
        if type(event) is Change and selection.includes(event)
    ]


def _envelope(
    engine: Engine, selection: Selection, revision: int, is_fragment: bool
) -> tuple[bytes, bytes, bytes]:
    """Return the three byte strings that surround a response's watch ID and events.

    For a result ``(a, b, c)``, the response is ``a + watch_id + b + events + c``.
    """
    head = Response(header=header(engine, revision))
    if selection.is_json:
        return to_json(head)[:-1], b',"fragment":true' * is_fragment + b',"events":[', b"]}"
    return head.SerializeToString(), _FRAGMENT * is_fragment, b""


def _encode_events(selection: Selection, changes: Sequence[Change]) -> bytes:
    response = WatchResponse(events=[_event(each, selection.with_previous) for each in changes])
    return to_json_items(response) if selection.is_json else response.SerializeToString()


def _event(change: Change, with_previous: bool) -> Fields:
    previous = to_kv(change.previous) if with_previous and change.previous else None
    if (item := change.kv) is None:
        deleted = {"key": change.name[1:], "mod_revision": change.revision}
        return {"type": EventType.DELETE, "kv": deleted, "prev_kv": previous}
    return {"kv": to_kv(item), "prev_kv": previous}


def _parts(changes: Sequence[Change], may_split: bool) -> Iterator[list[Change]]:
    """Group ``changes`` into responses.

    A transaction's changes stay in one response unless ``may_split`` is true.
    """
    part = list[Change]()
    size = 0
    for _, group in groupby(changes, id if may_split else attrgetter("revision")):
        added = list(group)
        added_size = sum(len(each.name) + len(each.new) + len(each.old) for each in added)
        if part and size + added_size > RESPONSE_BYTES:
            yield part
            part = []
            size = 0
        part += added
        size += added_size
    if part:
        yield part
