"""Reassigns the vnodes of dead workers, unless the ring's ``hold`` setting is on."""

from collections.abc import Callable

from attrs import define, field
from twisted.internet.defer import Deferred
from twisted.logger import Logger

from uring.core.engine.interface import Engine
from uring.core.engine.requests import read
from uring.core.keyspace.commands import Range
from uring.core.keyspace.keys import after
from uring.core.mring.model import Ring, load
from uring.core.mring.rings import DEFAULT, Rings

CHECK_SECONDS = 1.0
"""The interval between checks for dead workers.  A worker loses its vnodes only if it is dead in
two consecutive checks, so its process has at least this long to restart."""


@define(eq=False)
class TakeOver:
    """Checks a ring for dead workers.  It runs on every node, but acts only on the leader."""

    _engine: Engine
    _is_leader: Callable[[], bool]
    _is_measuring: Callable[[], bool] = lambda: False
    """Returns whether to count the unserved vnodes although this process is not the leader."""
    _log: Logger = field(factory=lambda: Logger(namespace="uring.ring"))
    _ended: frozenset[str] = field(default=frozenset(), init=False)
    """The names of the workers that had no live process at the previous check."""

    def check(self) -> Deferred[None]:
        """Reassign the vnodes of workers that have been dead for two consecutive checks."""
        return Deferred.fromCoroutine(self._check())

    async def _check(self) -> None:
        ended = frozenset[str]()
        unserved = 0
        is_leader = self._is_leader()
        if is_leader or self._is_measuring():
            try:
                ring = await self._read_nodes()
                if ring.ended:
                    rings = Rings(self._engine)
                    unserved = (await rings.read(stale=True)).count_unserved()
                    ended = ring.ended if is_leader and not ring.definition.hold else frozenset()
                    if found := ended & self._ended:
                        await rings.take_over(found)
            # Catch every exception, because the ring's keys may fail to decode in any way if a
            # client imported them or a newer release wrote them.
            except Exception as error:
                self._log.info("will retry taking over vnodes: {error}", error=error)
        self._ended = ended
        self._engine.measures.unserved_vnodes = unserved

    async def _read_nodes(self) -> Ring:
        """Read only the ring's definition and workers, which is cheaper than reading its vnodes."""
        ring = Ring(DEFAULT, 0)
        definition = ring.key("definition")
        worker = ring.key("worker", "")
        ranges = Range(definition), Range(worker, after(worker))
        found = await read(self._engine, *ranges, stale=True)
        return load(DEFAULT, 0, [item for each in found for item in each.items])
