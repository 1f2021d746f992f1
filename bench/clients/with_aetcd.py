"""aetcd, a client of etcd for asyncio."""

import aetcd

from bench.clients.base import LOCK, LOCK_TTL, VALUE, WithAsyncio

_VALUE = VALUE.encode()


class Driver(WithAsyncio):
    async def connect(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self.client = aetcd.Client(host, int(port))
        await self.client.connect()

    async def put(self, key: str) -> None:
        await self.client.put(key.encode(), _VALUE)

    create = put

    async def get(self, key: str) -> None:
        assert (await self.client.get(key.encode())).value == _VALUE

    async def lock(self, key: str) -> None:
        lock = self.client.lock(LOCK.encode(), LOCK_TTL)
        assert await lock.acquire(timeout=None)
        await lock.release()

    async def close(self) -> None:
        await self.client.close()
