"""Converts watch events and snapshots to JSON."""

from collections.abc import Iterator, Sequence
from typing import Any

from uring.core.keyspace import keys
from uring.core.keyspace.changes import Change, Event
from uring.core.keyspace.commands import CAS, Put, Range
from uring.core.keyspace.records import CLIENT, lease_of, value_start
from uring.core.keyspace.state import Readable
from uring.core.mring import views
from uring.core.mring.events import events as ring_events
from uring.core.mring.model import load, ring_range
from uring.core.mring.rings import DEFAULT
from uring.core.named_rings.store import PREFIX as RINGS
from uring.core.named_rings.store import is_only_progress
from uring.core.watch import Notification
from uring.core.watch.subscription import Pieces
from uring.request_handlers.arguments import PAGE_BYTES, PAGE_MAX
from uring.request_handlers.encoding.values import dumps, key_to_json, text_or_base64
from uring.request_handlers.kv import found, previous_value

CHANNELS = {"kv": CLIENT, "mring": ring_range(DEFAULT).key, "ring": RINGS, "uring": b""}
"""The internal key prefix that each channel watches.

The "uring" channel has no prefix, because it carries a node's local events, not key changes.
"""
VNODES_MAX = 16_384
"""The maximum number of vnodes in one chunk of a ring snapshot."""


def event_texts(channel: str, notification: Notification) -> Sequence[bytes]:
    """Return each event as JSON.  The result is cached, so all clients share one encoding."""
    if not notification.texts:
        notification.texts = list(map(dumps, _events(channel, notification)))
    return notification.texts


def _events(channel: str, notification: Notification) -> list[dict[str, Any]]:
    events = notification.events
    if channel == "kv":
        events = [_key_event(event) for event in events]
    elif channel == "mring":
        events = list(ring_events(events))
    elif channel == "ring":
        # A client reads the ring's state itself.
        events = [{"Changed": {"is_progress": True} if is_only_progress(events) else {}}]
    return [{"channel": channel, "revision": notification.revision, "msg": it} for it in events]


def last_of_revisions(batch: Sequence[Notification]) -> dict[int, Notification]:
    """Map each revision in ``batch`` to the last notification of that revision.

    These notifications are the points after which a client can safely resume a watch.  If the
    events continue in the next batch, there is no such point, and the result is empty.
    """
    if batch[-1].has_more:
        return {}
    return {each.revision: each for each in batch if each.is_kept}


def message_tails(
    channel: str, prefix: str | None, batch: Sequence[Notification]
) -> Sequence[bytes]:
    """Return the WebSocket messages for ``batch``, without their opening ``{"Msg":{"rid":N,``.

    Only the opening differs between clients, so the rest of each message (its tail) is encoded once
    and cached for all clients.
    """
    key = (channel, prefix, len(batch))
    encoded = batch[0].encoded
    tails: list[bytes] | None = encoded.get(key)
    if tails is None:
        tails = []
        for notification, is_last in _with_ends(batch):
            texts = event_texts(channel, notification)
            tails += [
                b'%b,"more":true}}' % text[1:-1] for text in (texts[:-1] if is_last else texts)
            ]
            if texts and is_last:
                tails.append(texts[-1][1:] + b"}")
        encoded[key] = tails
    return tails


def event_messages(channel: str, batch: Sequence[Notification]) -> Iterator[dict[str, Any]]:
    """Yield the same fields as :func:`message_tails`, but as dictionaries instead of JSON."""
    for notification, is_last in _with_ends(batch):
        events = _events(channel, notification)
        for event in events:
            yield event if is_last and event is events[-1] else {**event, "more": True}


def _with_ends(batch: Sequence[Notification]) -> Iterator[tuple[Notification, bool]]:
    """Yield each notification together with whether it is the last one of its revision."""
    last = last_of_revisions(batch)
    return ((each, not each.is_kept or last.get(each.revision) is each) for each in batch)


def _key_event(event: Event) -> dict[str, Any]:
    if isinstance(event, Change):
        key = text_or_base64(event.name[1:])
        old = text_or_base64(event.old[value_start(event.old) :]) if event.old else None
        if not event.new:
            return {"Delete": {"scope": 0, "key": key, "old": old}}
        kind = "Cas" if event.label == CAS else "Put"
        value = text_or_base64(event.new[value_start(event.new) :])
        fields = {"scope": 0, "key": key, "new": value, "old": old}
        if lease := lease_of(event.new):
            fields["lease"] = lease
        return {kind: fields}
    txn = event.txn
    check = event.txn.compares[0].operand
    (new,) = (op.value for op in (*txn.then, *txn.otherwise) if isinstance(op, Put))
    return {
        "CasConflict": {
            "scope": 0,
            "key": text_or_base64(event.name[1:]),
            "new": text_or_base64(new or b""),
            "old": previous_value(found(event.result.results[0])),
            "check": text_or_base64(check) if isinstance(check, bytes) else None,
        }
    }


# -- snapshots -------------------------------------------------------------------------------------


def read_keys(prefix: bytes, view: Readable) -> Pieces:
    """Yield a snapshot of all keys with ``prefix``, as (items, is_last) chunks."""
    start = prefix
    more = True
    while more:
        page = keys.read(view, Range(start, keys.after(prefix), PAGE_MAX, PAGE_BYTES), 0)
        start = page.items[-1].name + b"\0" if page.items else start
        more = page.more
        yield [key_to_json(item) for item in page.items], not more


def read_ring(prefix: bytes, view: Readable) -> Pieces:
    """Yield a snapshot of the ring's size and nodes, as (items, is_last) chunks.

    A node with many vnodes is split across several items.
    """
    ring = load(DEFAULT, 0, keys.read(view, ring_range(DEFAULT), 0).items)
    items: list[Any] = [{"size": ring.definition.size}] if ring.revision else []
    count = 0
    for node in views.vnodes(ring):
        for part in _parts(node["vnodes"]):
            if count + len(part) > VNODES_MAX:
                yield items, False
                items = []
                count = 0
            items.append({"id": node["id"], "vnodes": part})
            count += len(part)
    yield items, True


def read_nothing(prefix: bytes, view: Readable) -> Pieces:
    """Yield an empty snapshot, which tells the client to read a named ring's state."""
    yield [], True


SNAPSHOTS = {"kv": read_keys, "mring": read_ring, "ring": read_nothing, "uring": read_nothing}


def _parts(vnodes: list[int]) -> Iterator[list[int]]:
    return (vnodes[start : start + VNODES_MAX] for start in range(0, len(vnodes) or 1, VNODES_MAX))
