"""A program that stores jobs in bulk, or runs them, with the asyncio API of one library.

    python -m bench.timers.queue_program pgqueuer postgresql://localhost/jobs store 5000 8

The numbers are the jobs and the concurrency.  The jobs are due immediately, and do nothing.
It prints its time and its CPU time as JSON.
"""

import asyncio
import json
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import NamedTuple

NAME = "queue"


class Library(NamedTuple):
    store: Callable[[int], Awaitable[object]]
    work: Callable[[int], Awaitable[object]]
    """Runs jobs, with a concurrency or batch size, until ``stop`` is called."""
    stop: Callable[[], object]


class Stopwatch:
    """Measures from the start of the first job to that of the last, without starting a worker."""

    def __init__(self, jobs: int) -> None:
        self.readings: list[tuple[float, float]] = []
        self.finished, self._left = asyncio.Event(), jobs

    def read(self) -> None:
        self.readings.append((time.monotonic(), time.process_time()))

    async def job(self, *_: object) -> None:
        self._left -= 1
        if not (self.readings and self._left):
            self.read()
        if not self._left:
            self.finished.set()


@asynccontextmanager
async def uring(address: str, watch: Stopwatch) -> AsyncIterator[Library]:
    from uring.client.asyncio import Client

    async with Client(*address.split(","), timeout=60) as client:
        timers = client.timers(NAME)
        await timers.get("connect")
        yield Library(
            lambda count: timers.set_many({f"job/{n}": {"after": 0} for n in range(count)}),
            lambda concurrency: timers.run(watch.job, concurrency=concurrency),
            timers.stop,
        )


@asynccontextmanager
async def pgqueuer(address: str, watch: Stopwatch) -> AsyncIterator[Library]:
    import asyncpg
    from pgqueuer import AsyncpgDriver, Queries, QueueManager

    connection = await asyncpg.connect(address)
    queries = Queries(AsyncpgDriver(connection))
    if not await queries.has_table("pgqueuer"):
        await queries.install()
    manager = QueueManager(queries)
    manager.entrypoint(NAME, accepts_context=False)(watch.job)
    yield Library(
        lambda count: queries.enqueue([NAME] * count, [None] * count, [0] * count),
        lambda concurrency: manager.run(batch_size=concurrency),
        manager.shutdown.set,
    )
    await connection.close()


@asynccontextmanager
async def procrastinate(address: str, watch: Stopwatch) -> AsyncIterator[Library]:
    from procrastinate import App, PsycopgConnector

    async def job() -> None:
        await watch.job()

    app = App(connector=PsycopgConnector(conninfo=address))
    task = app.task(name=NAME)(job)
    async with app.open_async():
        if not await app.check_connection_async():
            await app.schema_manager.apply_schema_async()
        yield Library(
            lambda count: task.batch_defer_async(*[{}] * count),
            lambda concurrency: app.run_worker_async(concurrency=concurrency, wait=False),
            lambda: None,  # it returns when the queue is empty
        )


async def main(name: str, address: str, action: str, count: str, concurrency: str) -> None:
    watch = Stopwatch(int(count))
    libraries = {each.__name__: each for each in (uring, pgqueuer, procrastinate)}
    async with libraries[name](address, watch) as library:
        if action == "store":
            watch.read()
            await library.store(int(count))
            watch.read()
        else:
            stopping = asyncio.create_task(watch.finished.wait())
            stopping.add_done_callback(lambda _: library.stop())
            await library.work(int(concurrency))
    first, last = watch.readings
    print(json.dumps([last[0] - first[0], last[1] - first[1]]))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
