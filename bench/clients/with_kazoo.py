"""kazoo, a blocking client of ZooKeeper."""

from contextlib import suppress

from kazoo.client import KazooClient
from kazoo.exceptions import NodeExistsError

from bench.clients.base import LOCK, LOCK_TTL, VALUE, WithThreads

_VALUE = VALUE.encode()


class Driver(WithThreads):
    async def connect(self, address: str) -> None:
        self.client = KazooClient(address, timeout=LOCK_TTL)
        self.client.start()
        self._lock = self.client.Lock(f"/{LOCK}")  # a new one would check its folder each time

    async def create(self, key: str) -> None:
        with suppress(NodeExistsError):
            self.client.create(f"/{key}", _VALUE)

    async def put(self, key: str) -> None:
        self.client.set(f"/{key}", _VALUE)

    async def get(self, key: str) -> None:
        self.client.sync(f"/{key}")  # without this, a read may be stale
        assert self.client.get(f"/{key}")[0] == _VALUE

    async def lock(self, key: str) -> None:
        with self._lock:
            pass

    async def close(self) -> None:
        self.client.stop()
        self.client.close()
