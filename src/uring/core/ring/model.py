"""A ring, and the keys in which it is stored.

All keys of the ring R begin with ``ring/R/``, in the key space of uring itself:

- ``definition``: the size, the strategy, and the nodes
- ``target/CHUNK``: the assigned node of each of up to 65,536 vnodes
- ``owner/CHUNK``: the present owner of each of these vnodes
- ``moved/VNODE``: the owner of a vnode since ``owner`` was written; one small key for each hand-off
- ``worker/NODE``: the process of a node, attached to its lease

A vnode is handed off while its owner is not the assigned node.  Only workers hand off vnodes.  The
last three kinds of keys exist only in rings that have workers; in all others, the assigned node is
the owner.
"""

from __future__ import annotations

import sys
import zlib
from array import array
from collections import Counter
from collections.abc import Iterable, Iterator
from functools import cached_property
from operator import ne

import msgspec
from attrs import define, field
from msgspec import Struct

from uring.core.keyspace.commands import Compare, Put, Range
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import SYSTEM, KeyValue
from uring.core.placement.shares import Owners, unowned

SIZE_MAX = 1 << 20
STORED_SIZE_MAX = 1 << 24
"""A ring that was converted from format 1 can be larger than a new one."""
NODES_MAX = 1024
CHUNK_VNODES = 1 << 16
CHUNKS_MAX = 32
"""A converted ring may have larger chunks, so that one transaction can store all of them."""
FORMAT = 1


class Node(Struct, frozen=True, array_like=True):
    name: str
    slot: int
    """The number that stands for the node in lists of owners."""
    weight: int = 1
    zone: str = ""
    is_worker: bool = False
    """Whether the node hands off its vnodes, also while its process is not running."""


class Definition(Struct, frozen=True, array_like=True):
    """The value of the key ``definition``."""

    format: int
    size: int
    strategy: str
    replicas: int
    nodes: tuple[Node, ...] = ()
    """The nodes in the order in which they were added."""
    leaving: tuple[Node, ...] = ()
    """Removed workers that may still own vnodes."""
    hold: bool = True
    """Whether the vnodes of a worker that has ended wait for it, because it has their data."""
    taken_over: tuple[str, ...] = ()
    """The newest nodes that were removed because their lease had ended, not by an operator."""


class RingWorker(Struct, frozen=True, array_like=True):
    """The value of a key ``worker/NODE``."""

    lease: int
    instance: str
    address: str


_ENCODE = msgspec.msgpack.encode
_DEFINITION = msgspec.msgpack.Decoder(Definition)
decode_worker = msgspec.msgpack.Decoder(RingWorker).decode
_IS_LITTLE = sys.byteorder == "little"


@define(eq=False)
class Ring:
    """A ring as it was read at one revision."""

    name: str
    read_at: int
    """The revision of the keyspace."""
    revision: int = 0
    """The revision of the last change of the assignment; 0 if the ring does not exist."""
    definition: Definition = field(factory=lambda: Definition(FORMAT, 0, "", 1))
    targets: Owners = field(factory=lambda: unowned(0))
    workers: dict[str, RingWorker] = field(factory=dict)
    """The workers that renew their leases."""
    worker_revisions: dict[str, int] = field(factory=dict)
    moved: dict[int, int] = field(factory=dict)
    folded: Owners = field(factory=lambda: unowned(0))
    """The owners without ``moved``; empty if the ring has no workers."""
    folded_at: int = 0
    """The revision of the newest ``owner`` key."""

    @cached_property
    def owners(self) -> Owners:
        """The slot that owns each vnode."""
        if not self.folded:
            return self.targets
        owners = self.folded[:]
        for vnode, slot in self.moved.items():
            owners[vnode] = slot
        return owners

    @cached_property
    def names(self) -> dict[int, str]:
        """The name of the node with each slot, also of nodes that are leaving."""
        return {node.slot: node.name for node in (*self.definition.leaving, *self.definition.nodes)}

    @cached_property
    def nodes(self) -> dict[str, Node]:
        return {node.name: node for node in self.definition.nodes}

    @property
    def ended(self) -> frozenset[str]:
        """The workers without a process."""
        members = (*self.definition.leaving, *self.definition.nodes)
        return frozenset(
            node.name for node in members if node.is_worker and node.name not in self.workers
        )

    def count_unserved(self) -> int:
        """Return the number of vnodes whose owner has no process."""
        owned = count_vnodes(self.owners)
        return sum(owned[slot] for slot, name in self.names.items() if name in self.ended)

    def pending(self) -> Iterator[int]:
        """Return the vnodes whose owner is not the assigned node, in ascending order."""
        return iter(()) if self.owners is self.targets else different(self.owners, self.targets)

    # -- keys --------------------------------------------------------------------------------------

    def key(self, *parts: str) -> bytes:
        """Return the name of one of the ring's keys."""
        return SYSTEM + "/".join(("ring", self.name, *parts)).encode()

    def is_unchanged(self) -> Compare:
        """Return the condition that nothing was assigned since the ring was read."""
        return Compare(self.key("definition"), "mod", "=", self.revision)

    def is_worker(self, name: str) -> Compare:
        """Return the condition that the process of a node is the one that was read, or missing."""
        revision = self.worker_revisions.get(name, 0)
        return Compare(self.key("worker", name), "create", "=", revision)

    def are_owners_unchanged(self) -> tuple[Compare, ...]:
        """Return the condition that no vnode has another owner since the ring was read."""
        newest = self.read_at + 1
        prefixes = (self.key("owner", ""), self.key("moved", ""))
        return tuple(Compare(each, "mod", "<", newest, after(each)) for each in prefixes)

    def put_definition(self, definition: Definition) -> Put:
        """Return the operation that stores ``definition``."""
        return Put(self.key("definition"), _ENCODE(definition))

    def put_worker(self, name: str, worker: RingWorker) -> Put:
        """Return the operation that stores the process of a node."""
        return Put(self.key("worker", name), _ENCODE(worker), worker.lease)

    def put_owners(self, kind: str, owners: Owners, before: Owners) -> tuple[Put, ...]:
        """Return the operations that store the changed chunks of ``owners``."""
        found = []
        length = chunk_vnodes(len(owners))
        for chunk, first in enumerate(range(0, len(owners), length)):
            part = owners[first : first + length]
            # The only chunk of a small ring is always stored, so that events can show the ring.
            if len(owners) <= length or part != before[first : first + length]:
                found.append(Put(self.key(kind, f"{chunk:02x}"), encode_owners(part)))
        return tuple(found)


def chunk_vnodes(size: int) -> int:
    """Return the number of vnodes in each chunk of a ring of this size."""
    return max(CHUNK_VNODES, -(-size // CHUNKS_MAX))


def ring_range(name: str) -> Range:
    """Return the query of all keys of a ring."""
    prefix = SYSTEM + f"ring/{name}/".encode()
    return Range(prefix, after(prefix))


def load(name: str, read_at: int, items: Iterable[KeyValue]) -> Ring:
    """Return the ring that consists of ``items``."""
    ring = Ring(name, read_at)
    start = len(ring.key(""))
    chunks: dict[str, Owners] = {"target": unowned(0), "owner": unowned(0)}
    for item in items:
        kind, _, rest = item.name[start:].decode().partition("/")
        if kind == "definition":
            ring.definition = decode_definition(item.value)
            ring.revision = item.mod_revision
        elif kind == "worker":
            ring.workers[rest] = decode_worker(item.value)
            ring.worker_revisions[rest] = item.create_revision
        elif kind == "moved":
            ring.moved[int(rest)] = decode_moved(item.value)[0]
        else:
            chunks[kind].extend(decode_owners(item.value))
            if len(chunks[kind]) > STORED_SIZE_MAX:
                raise ValueError(f"the ring is damaged: it has more than {STORED_SIZE_MAX} vnodes")
    ring.targets = chunks["target"] or unowned(ring.definition.size)
    ring.folded = chunks["owner"]
    return ring


def decode_definition(value: bytes) -> Definition:
    """Return the definition in ``value``.  Raises :exc:`ValueError` if it cannot be used."""
    found = _DEFINITION.decode(value)
    if found.format > FORMAT:
        raise ValueError("the ring was changed by a newer version of uring; update this node")
    if not 0 <= found.size <= STORED_SIZE_MAX:
        raise ValueError(f"the ring is damaged: its size is {found.size}")
    return found


def worker_name(item: KeyValue) -> str | None:
    """Return the name of the node whose process this key stands for, None for other keys."""
    parts = item.name.decode(errors="replace").split("/", 3)
    return parts[3] if parts[0] == "sring" and len(parts) == 4 and parts[2] == "worker" else None


def encode_owners(owners: Owners) -> bytes:
    """Return the value of one chunk: two bytes for each vnode, compressed."""
    plain = owners[:]
    if _IS_LITTLE:
        plain.byteswap()
    return zlib.compress(plain.tobytes(), 1)


def decode_owners(value: bytes) -> Owners:
    """Return the owners in one chunk.  A value that was copied in may be of any size."""
    owners = array("H")
    bytes_max = STORED_SIZE_MAX // CHUNKS_MAX * owners.itemsize
    owners.frombytes(zlib.decompressobj().decompress(value, bytes_max))
    if _IS_LITTLE:
        owners.byteswap()
    return owners


def encode_moved(slot: int, source: str, target: str) -> bytes:
    """Return the value of a key ``moved/VNODE``: the new owner, and the names of both nodes."""
    return _ENCODE((slot, source, target))


def decode_moved(value: bytes) -> tuple[int, str, str]:
    """Return what :func:`encode_moved` was given."""
    return msgspec.msgpack.decode(value, type=tuple[int, str, str])


def different(first: Owners, second: Owners) -> Iterator[int]:
    """Yield the vnodes that have another slot in the second list."""
    for start in range(0, len(first), 1024):
        a = first[start : start + 1024]
        b = second[start : start + 1024]
        if a != b:
            yield from (start + place for place, differs in enumerate(map(ne, a, b)) if differs)


def count_vnodes(owners: Owners) -> Counter[int]:
    """Return how many vnodes each slot has."""
    found: Counter[int] = Counter()
    for first in range(0, len(owners), CHUNK_VNODES):  # other threads run in between
        found.update(owners[first : first + CHUNK_VNODES])
    return found
