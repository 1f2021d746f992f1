"""Derives the ring events that clients receive from changes to the ring's keys."""

from collections.abc import Iterator, Sequence
from typing import Any

from uring.core.keyspace.changes import Change
from uring.core.mring import views
from uring.core.mring.handoffs import ABANDON
from uring.core.mring.model import (
    CHUNK_VNODES,
    Definition,
    Ring,
    chunk_vnodes,
    decode_definition,
    decode_moved,
    decode_owners,
    decode_worker,
    different,
)
from uring.core.mring.plans import PLAN, moved_ranges
from uring.core.placement.shares import Owners, unowned


def events(changes: Sequence[Change]) -> Iterator[dict[str, Any]]:
    """Yield a ring's events, given all changes to its keys at one revision."""
    kinds: dict[str, dict[str, Change]] = {}
    for change in changes:
        _, _, kind, *rest = change.name.decode().split("/", 3)
        kinds.setdefault(kind, {})["".join(rest)] = change
    if "definition" in kinds:
        yield from _definition_changed(kinds["definition"][""], kinds.get("target", {}))
    for name, change in kinds.get("worker", {}).items():
        if change.kv is None:
            yield {"NodeGone": {"node": name}}
        else:
            yield {"NodeJoined": {"node": name, "address": decode_worker(change.kv.value).address}}
    for vnode, change in kinds.get("moved", {}).items():
        if change.kv is not None:
            _, source, target = decode_moved(change.kv.value)
            event = {"vnode": int(vnode), "state": "owned", "source": source, "target": target}
            yield {"Handoff": event}
    if changes[0].label.startswith(ABANDON):
        node = changes[0].label.removeprefix(ABANDON)
        vnodes = _reowned(kinds)
        yield {"NodeAbandoned": {"node": node, "vnodes": vnodes}}


def _definition_changed(change: Change, chunks: dict[str, Change]) -> Iterator[dict[str, Any]]:
    after = _definition(change.kv.value if change.kv else None)
    if change.previous is None:
        yield {"SetSize": {"size": after.size, "strategy": after.strategy}}
        return
    before = _definition(change.previous.value)
    names = {node.slot: node.name for node in (*before.nodes, *after.nodes)}
    added = _only_in(after, before)
    removed = _only_in(before, after)
    moves = []
    if before.nodes and after.nodes:
        for first, old, new in _chunks(chunks, after.size):
            for start, end, source, target in moved_ranges(old, new):
                moves.append((first + start, first + end, names[source], names[target]))
    if not (added or removed or moves) and _weights(before) == _weights(after):
        return
    body = {
        "strategy": after.strategy,
        "next": _vnodes(after, chunks),
        "relocations": views.relocations(moves),
    }
    if change.label == PLAN or len(added) + len(removed) != 1:
        yield {"RingChanged": {"added": added, "removed": removed, **body}}
    else:
        yield {"NodeAdded" if added else "NodeRemoved": {"node": (added or removed)[0], **body}}


def _definition(value: bytes | None) -> Definition:
    return Definition(0, 0, "", 1) if value is None else decode_definition(value)


def _only_in(definition: Definition, other: Definition) -> list[str]:
    slots = {node.slot for node in other.nodes}
    return [node.name for node in definition.nodes if node.slot not in slots]


def _weights(definition: Definition) -> list[tuple[int, str]]:
    return [(node.weight, node.zone) for node in definition.nodes]


def _chunks(changes: dict[str, Change], size: int) -> Iterator[tuple[int, Owners, Owners]]:
    """Yield (first vnode, old slots, new slots) for each changed chunk."""
    for number, change in sorted(changes.items()):
        new = decode_owners(change.kv.value) if change.kv else unowned(0)
        old = decode_owners(change.previous.value) if change.previous else unowned(len(new))
        yield int(number, 16) * chunk_vnodes(size), old, new


def _vnodes(after: Definition, chunks: dict[str, Change]) -> list[dict[str, Any]] | None:
    """Return each node with its vnodes, or None if the ring is too large to include in an event."""
    if after.size > CHUNK_VNODES:
        return None
    ring = Ring("", 0, 0, after)
    for _, _, ring.targets in _chunks(chunks, after.size):
        return views.vnodes(ring)
    return None


def _reowned(kinds: dict[str, dict[str, Change]]) -> list[int]:
    """Return the vnodes that got a new owner when the ``owner`` chunks were rewritten."""
    found = []
    definition = kinds["definition"][""].kv if "definition" in kinds else None
    size = _definition(definition.value if definition else None).size
    for first, old, new in _chunks(kinds.get("owner", {}), size):
        for vnode, change in kinds.get("moved", {}).items():
            if change.previous is not None and first <= int(vnode) < first + len(old):
                old[int(vnode) - first] = decode_moved(change.previous.value)[0]
        found += [first + vnode for vnode in different(old, new)]
    return found
