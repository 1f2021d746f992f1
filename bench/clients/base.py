"""The common parts of the drivers of several libraries."""

from collections.abc import Coroutine, Sequence
from contextlib import suppress
from typing import Any

VALUE = "v" * 256
LOCK = "bench-lock"
LOCK_TTL = 10

Work = Coroutine[Any, Any, None]


class WithAsyncio:
    def run(self, work: Work) -> None:
        import asyncio  # the start of the other clients must not include this

        asyncio.run(work)

    async def together(self, works: Sequence[Work]) -> None:
        import asyncio

        await asyncio.gather(*works)


class WithThreads:
    def run(self, work: Work) -> None:
        with suppress(StopIteration):
            work.send(None)

    async def together(self, works: Sequence[Work]) -> None:
        from concurrent.futures import ThreadPoolExecutor

        with ThreadPoolExecutor(len(works)) as threads:
            list(threads.map(self.run, works))


class AwaitedUringCalls:
    """The calls of uring's classes for asyncio and for Twisted."""

    client: Any

    async def put(self, key: str) -> None:
        await self.client.put(key, VALUE)

    create = put

    async def get(self, key: str) -> None:
        assert await self.client.get(key) == VALUE

    async def lock(self, key: str) -> None:
        async with self.client.lock(LOCK, ttl=LOCK_TTL):
            pass

    async def close(self) -> None:
        await self.client.close()
