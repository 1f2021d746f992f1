"""redis-py, whose lock is one key with a time to live.  Only this lock is measured."""

from redis import Redis

from bench.clients.base import LOCK, LOCK_TTL, WithThreads


class Driver(WithThreads):
    async def connect(self, address: str) -> None:
        self.client = Redis.from_url(address)

    async def create(self, key: str) -> None:
        """A lock needs no key."""

    async def lock(self, key: str) -> None:
        with self.client.lock(LOCK, timeout=LOCK_TTL):
            pass

    async def close(self) -> None:
        self.client.close()
