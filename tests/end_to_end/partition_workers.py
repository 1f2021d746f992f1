"""Runs workers that share partitions, in real processes."""

import os
import sqlite3
import sys
from collections.abc import Callable
from contextlib import closing

from contrib import ROOT
from tests.end_to_end.base import CommandTestCase, Running
from uring.client import Client


class WorkerTestCase(CommandTestCase):
    client: Client

    def start(self, *arguments: str) -> Running:
        """Start Python with these arguments."""
        running = Running()
        words = [sys.executable, *arguments]
        self.reactor.spawnProcess(running, sys.executable, words, env=os.environ)
        self.addCleanup(running.end)
        return running

    async def worker(self, script: str, *arguments: str) -> Running:
        return self.start("-c", script, *arguments)

    async def until_owners(self, **expected: int) -> dict[str, str]:
        """Wait until each worker works on so many partitions; return the worker of each."""

        async def owners() -> dict[str, str]:
            found = {item.key: str(item.value) async for item in self.client.keys("owner/")}
            counts = {name: [*found.values()].count(name) for name in expected}
            return found if counts == expected else {}

        found: dict[str, str] = await self.until(owners)
        return found

    async def check_example(
        self, *addresses: str, disturb: Callable[[int], None] = lambda place: None
    ) -> None:
        """Kill workers of the example: no job is lost or done twice."""
        database = self.directory / "jobs.db"
        source = (ROOT / "examples" / "jobs.py").read_text()
        workers = [await self.worker(source, str(database), *addresses) for _ in range(3)]

        async def until_done(count: int) -> int:
            """Wait until so many jobs are done, and return the balance."""

            async def balance() -> int:
                query = "SELECT balance, (SELECT count(worker) FROM jobs) FROM accounts"
                with closing(sqlite3.connect(database)) as connection:
                    try:
                        found, done = connection.execute(query).fetchone()
                    except sqlite3.OperationalError:  # there are no tables yet
                        return 0
                return int(found) if done >= count else 0

            return int(await self.until(balance))

        for place, count in enumerate((200, 600)):
            await until_done(count)
            workers[place].signal("KILL")
            disturb(place)
        self.assertEqual(await until_done(1000), sum(range(1001)))
