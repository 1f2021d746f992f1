"""Remembers which instance (a worker's copy of the data) last joined under each name.

A worker's key expires with its lease, so it cannot show that a worker has returned without its
data.  The keys ``instance/RING/NODE`` have no lease.  They are stored outside the ring's prefix,
which has only the keys that ``model.load`` knows.
"""

import shlex

from attrs import frozen
from msgspec.structs import replace

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Compare, DeleteRange, Put, Range, Txn
from uring.core.keyspace.keys import after
from uring.core.keyspace.records import SYSTEM, KeyValue
from uring.core.mring.model import Ring
from uring.errors import PreconditionFailed

FORGOTTEN_MAX = 16
"""How many former nodes one join forgets.  The limit keeps the transaction small."""


@frozen
class Instances:
    """A snapshot of the instances that a ring remembers."""

    _prefix: bytes
    _by_node: dict[str, KeyValue]

    def check(self, ring: Ring, name: str, instance: str) -> None:
        """Raise PreconditionFailed if the ring holds vnodes for another instance of the node."""
        known = self._by_node.get(name)
        if known is None or known.value == instance.encode() or not ring.definition.hold:
            return
        if any(each == name and slot in ring.owners for slot, each in ring.names.items()):
            raise PreconditionFailed(
                f"{name!r} owns vnodes whose data belongs to another instance; start the worker "
                f"with that data, or give it up with: uring ring abandon {shlex.quote(name)}"
            )

    def remember(self, join: Txn, ring: Ring, name: str, instance: str) -> Txn:
        """Extend the transaction ``join`` to store the instance, and to forget former nodes."""
        key = self._prefix + name.encode()
        known = self._by_node.get(name)
        is_unchanged = Compare(key, "mod", "=", 0 if known is None else known.mod_revision)
        former = sorted(self._by_node.keys() - {name, *ring.names.values(), *ring.workers})
        deletes = [DeleteRange(self._by_node[each].name) for each in former[:FORGOTTEN_MAX]]
        return replace(
            join,
            compares=(*join.compares, is_unchanged),
            then=(*join.then, Put(key, instance.encode()), *deletes),
        )


async def read_instances(engine: Engine, ring: str) -> Instances:
    prefix = SYSTEM + f"instance/{ring}/".encode()
    (found,) = await read(engine, Range(prefix, after(prefix)))
    by_node = {item.name.removeprefix(prefix).decode(): item for item in found.items}
    return Instances(prefix, by_node)
