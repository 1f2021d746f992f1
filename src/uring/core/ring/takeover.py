"""Moves the vnodes of workers that have ended to others, unless the ring is set to hold them."""

from __future__ import annotations

from collections.abc import Callable

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.ring.model import Ring, load
from uring.core.ring.rings import DEFAULT, Rings

CHECK_SECONDS = 1.0
"""The interval of the checks, which is longer than the restart of a process."""


@define(eq=False)
class TakeOver:
    """Checks the workers of a ring.  It runs on every node, but acts only on the leader."""

    _engine: Engine
    _is_leader: Callable[[], bool]
    _name: str = DEFAULT
    _log: Logger = field(factory=lambda: Logger(namespace="uring.ring"))
    _ended: frozenset[str] = field(default=frozenset(), init=False)
    """The workers that were missing at the last check."""

    def check(self) -> Deferred[None]:
        """Move the vnodes of workers that were also missing at the last check."""
        return Deferred.fromCoroutine(self._check())

    async def _check(self) -> None:
        ended = frozenset[str]()
        unserved = 0
        if self._is_leader():
            try:
                ring = await self._read_nodes()
                if ring.ended:
                    rings = Rings(self._engine)
                    unserved = (await rings.read(self._name, stale=True)).count_unserved()
                    ended = frozenset() if ring.definition.hold else ring.ended
                    if found := ended & self._ended:
                        await rings.take_over(found, self._name)
            except Exception as error:  # also if a newer release, or a copy, has stored the keys
                self._log.info("will retry taking over vnodes: {error}", error=error)
        self._ended = ended
        self._engine.measures.unserved_vnodes = unserved

    async def _read_nodes(self) -> Ring:
        """Return the ring without the owners of its vnodes."""
        ring = Ring(self._name, 0)
        definition = ring.key("definition")
        worker = ring.key("worker", "")
        ranges = Range(definition), Range(worker, after(worker))
        found = await read(self._engine, *ranges, stale=True)
        return load(self._name, 0, [item for each in found for item in each.items])
