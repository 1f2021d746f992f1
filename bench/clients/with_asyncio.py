"""uring's class for asyncio."""

from bench.clients.base import AwaitedUringCalls, WithAsyncio
from uring.client.asyncio import Client


class Driver(WithAsyncio, AwaitedUringCalls):
    async def connect(self, address: str) -> None:
        self.client = Client(address)
