"""uring's class for Twisted."""

from collections.abc import Sequence

from twisted.internet.defer import Deferred, gatherResults
from twisted.internet.task import react

from bench.clients.base import AwaitedUringCalls, Work
from uring.client import Client


class Driver(AwaitedUringCalls):
    def run(self, work: Work) -> None:
        react(lambda reactor: work)

    async def together(self, works: Sequence[Work]) -> None:
        await gatherResults([Deferred.fromCoroutine(work) for work in works], consumeErrors=True)

    async def connect(self, address: str) -> None:
        self.client = Client(address)
