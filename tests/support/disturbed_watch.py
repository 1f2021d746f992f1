"""A subscriber that keeps losing its connection, while nodes are killed and keys change."""

import random
from typing import Any

from attrs import define, field
from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import deferLater

from contrib.cluster import Cluster
from tests.support.waiting import until
from uring.client import Change, Client, Snapshot, Watch
from uring.errors import OutcomeUnknown, Unavailable

BATCH = 50


@define
class Trial:
    """The planned changes, and those that the subscriber has seen."""

    cluster: Cluster
    reactor: Any
    changes: int
    disconnects: int
    kills: int
    chance: random.Random
    seen: list[tuple[int, str]] = field(factory=list)
    """(revision, key) of every change that was told."""
    dropped: int = 0
    killed: int = 0
    snapshots: int = 0
    done: bool = False

    async def run(self) -> None:
        """Write, disturb, and read until everything that was written has been told."""
        endpoints = [server.address for server in self.cluster.servers]
        self.chance.shuffle(endpoints)
        async with Client(*endpoints, reactor=self.reactor) as reader:
            watch = reader.watch("kv", start=1)
            watch.start()
            await gatherResults(
                [
                    Deferred.fromCoroutine(work)
                    for work in (self._read(watch), self._write(), self._disturb(watch))
                ],
                consumeErrors=True,
            )
            await watch.close()

    async def _write(self) -> None:
        """Put every key once, again and again until it is known to be there."""
        endpoints = [server.address for server in self.cluster.servers]
        async with Client(
            *endpoints, reactor=self.reactor, timeout=60.0, attempt_timeout=5.0
        ) as client:
            for first in range(0, self.changes, BATCH):
                keys = [f"k{number}" for number in range(first, first + BATCH)]
                while keys:
                    puts = [("Cas", {"key": key, "check": None, "store": key}) for key in keys]
                    try:
                        replies = await client.batch(puts)
                    except OutcomeUnknown, Unavailable:
                        continue  # a compare-and-swap changes nothing where it was done before
                    keys = [
                        key
                        for key, reply in zip(keys, replies, strict=True)
                        if reply.code not in (201, 409)
                    ]

    async def _read(self, watch: Watch) -> None:
        async for news in watch:
            if isinstance(news, Snapshot):
                self.snapshots += 1
            elif isinstance(news, Change) and "CasConflict" not in news.event:
                ((_, about),) = news.event.items()
                self.seen.append((news.revision, about["key"]))
            if len(self.seen) >= self.changes:
                break
        self.done = True

    async def _disturb(self, watch: Watch) -> None:
        """Spread drops and kills over the changes as they are told."""
        events = ["drop"] * self.disconnects + ["kill"] * self.kills
        self.chance.shuffle(events)
        places = sorted(self.chance.randrange(self.changes) for _ in events)
        for event, place in zip(events, places, strict=True):
            await until(lambda at=place: len(self.seen) >= at or self.done, interval=0.002)
            if event == "kill":
                await self._kill()
                continue
            await until(lambda: watch.is_connected, interval=0.002)
            self.dropped += 1
            transport = watch._context.transport
            for connection in list(transport._finder.connections):
                connection.socket.abort()
            for _ in range(self.chance.randrange(3)):
                transport.move_on()
            await deferLater(self.reactor, 0.002)  # the watch notices it in the next iteration

    async def _kill(self) -> None:
        server = self.chance.choice(self.cluster.servers)
        await server.die()
        self.killed += 1
        await deferLater(self.reactor, self.chance.random() / 2)
        server.start()

    def mistakes(self) -> list[str]:
        """Return what is wrong with what was told."""
        found = []
        if [revision for revision, _ in self.seen] != list(range(2, self.changes + 2)):
            found.append("revisions are missing, told twice, or out of order")
        if sorted(key for _, key in self.seen) != sorted(f"k{n}" for n in range(self.changes)):
            found.append("keys are missing or told twice")
        if self.snapshots:
            found.append("a snapshot took the place of changes that should have been kept")
        return found
