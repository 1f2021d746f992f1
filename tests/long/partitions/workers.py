"""A cluster, the workers that use it, and what they are doing."""

import os
import signal
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path
from typing import Any

from attrs import define, evolve, field
from twisted.internet.task import deferLater

from contrib import Cluster
from tests.long.partitions.journal import Journals, now
from tests.long.partitions.launcher import Launcher
from tests.long.partitions.worker import Options
from tests.support.nodes import form
from tests.support.waiting import until
from uring.client import Client

PATIENCE_SECONDS = 60.0


@define(eq=False)
class Workers:
    """All processes of one run, in one directory."""

    reactor: Any
    directory: Path
    options: Options
    cluster: Cluster = field(init=False)
    journals: Journals = field(init=False)
    launcher: Launcher = field(init=False)
    pids: dict[str, int] = field(factory=dict, init=False)
    """The processes that should be running, by name."""
    members: dict[str, int] = field(factory=dict, init=False)
    """How many workers each of them has."""

    def __attrs_post_init__(self) -> None:
        self.options = evolve(self.options, directory=str(self.directory))
        self.cluster = Cluster.on_free_ports(3, self.directory, reactor=self.reactor)
        self.journals = Journals(self.directory)
        self.launcher = Launcher(self.reactor)

    @property
    def endpoints(self) -> list[str]:
        return [server.address for server in self.cluster.servers]

    async def begin(self, names: Iterable[str]) -> None:
        await form(self.cluster)
        for name in names:
            await self.start(name)
        if self.pids:
            await self.until_settled()

    async def end(self) -> None:
        await self.launcher.close()
        await self.cluster.stop()

    async def start(self, name: str, **options: Any) -> None:
        """Start a worker process."""
        chosen = evolve(self.options, **{"name": name, "endpoints": self.endpoints, **options})
        self.members[name] = chosen.members
        self.pids[name] = await self.launcher.start(chosen)

    def signal(self, name: str, number: signal.Signals) -> None:
        with suppress(KeyError, ProcessLookupError):  # it was killed in the meantime
            os.kill(self.pids[name], number)

    def kill(self, name: str) -> None:
        self.signal(name, signal.SIGKILL)
        self.pids.pop(name, None)

    async def stop(self, name: str) -> None:
        """Send SIGTERM, and wait for the end of the process."""
        self.signal(name, signal.SIGTERM)
        pid = self.pids.pop(name)
        await until(
            lambda: not os.path.exists(f"/proc/{pid}"), f"the end of {name}", PATIENCE_SECONDS
        )

    async def leader(self) -> Any:
        """Return the leading node; None if a node is down, so that no other one may fail."""
        nodes = self.cluster.servers
        if not all(node.running for node in nodes):
            return None
        async with Client(*self.endpoints) as client:
            status = await client.status()
        return next((node for node in nodes if node.node_id == status["leader"]), nodes[0])

    async def kill_leader(self, down_seconds: float) -> None:
        if leader := await self.leader():
            await leader.die()
            await self.sleep(down_seconds)
            leader.start()

    # -- waiting ---------------------------------------------------------------------------------

    async def sleep(self, seconds: float) -> None:
        await deferLater(self.reactor, seconds)

    def last_begin(self, partitions: Iterable[int]) -> float:
        """Return when the last one of these partitions got its present owner."""
        return max(self.journals.owners[each].begin for each in partitions)

    def are_served_since(self, partitions: Iterable[int], moment: float) -> bool:
        """Return whether each of these partitions has got an owner after ``moment``."""
        self.journals.read()
        return all(self.journals.owners[each].begin > moment for each in partitions)

    async def until_settled(self) -> None:
        """Wait until the running workers serve all partitions, each its share."""
        await until(
            self.is_settled,
            f"an even distribution among {len(self.pids)} processes",
            PATIENCE_SECONDS,
        )

    async def until_served(self) -> None:
        """Wait until jobs are done on all partitions."""
        began = now()

        def is_served() -> bool:
            self.journals.read()
            ends = [each.end for each in self.journals.owners.values()]
            return len(ends) == self.options.count and min(ends) > began

        await until(is_served, "work on all partitions", 10 * PATIENCE_SECONDS)

    def is_settled(self) -> bool:
        self.journals.read()
        loads, count = self.journals.loads(), self.options.count
        workers = {f"{name}-{each}" for name in self.pids for each in range(self.members[name])}
        shares = {count // len(workers), -(-count // len(workers))}
        return (
            loads.keys() <= workers
            and loads.total() == count
            and {loads[each] for each in workers} <= shares
        )
