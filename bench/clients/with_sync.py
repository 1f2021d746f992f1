"""uring's blocking class."""

from bench.clients.base import LOCK, LOCK_TTL, VALUE, WithThreads
from uring.client.sync import Client


class Driver(WithThreads):
    async def connect(self, address: str) -> None:
        self.client = Client(address)

    async def put(self, key: str) -> None:
        self.client.put(key, VALUE)

    create = put

    async def get(self, key: str) -> None:
        assert self.client.get(key) == VALUE

    async def lock(self, key: str) -> None:
        with self.client.lock(LOCK, ttl=LOCK_TTL):
            pass

    async def close(self) -> None:
        self.client.close()
