"""A program that uses the cluster in every way, and notes what happens, one JSON list per line.

It runs with the client of either release, so it imports nothing else from this checkout:

    python participant.py NAME NOTES ENDPOINT...

It ends when its watch shows the key END, or when its standard input is closed.
"""

import asyncio
import itertools
import json
import os
import random
import sys
import threading
import time

import uring
from uring.client import Change, LockLost, compare, put_op
from uring.client.asyncio import Client
from uring.errors import UringError

PREFIX, END = "load/", "load/end"
PARTITIONS = 8
SHARED_LOCK = -1
"""The lock that all participants compete for is noted as a partition with this number."""
WRITERS = 3
TTL = 15
PAUSE_SECONDS = 0.05


class Participant:
    def __init__(self, client, name, notes):
        self.client, self.name, self.notes = client, name, notes
        self.ended = asyncio.Event()

    def note(self, *fields):
        print(json.dumps(fields), file=self.notes, flush=True)

    async def run(self):
        self.note("program", uring.__file__)
        numbers = itertools.count()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.watch())
            tasks.create_task(self.hold_lock())
            tasks.create_task(self.work_until(self.ended.wait()))
            for _ in range(WRITERS):
                tasks.create_task(self.repeat(lambda: self.write(next(numbers))))
            for action in (self.take_turn, self.use_lease, self.work_briefly):
                tasks.create_task(self.repeat(action))
        self.note("ended")

    async def repeat(self, action):
        while not self.ended.is_set():
            try:
                await action()
            except LockLost as error:
                self.note("lost", str(error))
            except UringError as error:
                self.note("failed", f"{type(error).__name__}: {error}")
            await asyncio.sleep(PAUSE_SECONDS)

    async def write(self, number):
        """Create a key by a put or by a transaction.  Either shows if it is applied twice."""
        key, value = f"{PREFIX}{self.name}/{number}", random.randbytes(50).hex()
        if number % 2:
            revision = await self.client.put(key, value)
        else:
            done = await self.client.txn([compare(key, "revision", 0)], then=[put_op(key, value)])
            revision = done.revision if done.succeeded else 0
        self.note("written", key, value, revision)

    async def watch(self):
        async with self.client.watch("kv", prefix=PREFIX, start=1) as watch:
            async for news in watch:
                if not isinstance(news, Change):
                    self.note("snapshot", news.revision)
                    continue
                key = news.event["Put"]["key"]
                self.note("seen", key, news.revision)
                if key == END:
                    self.ended.set()
                    return

    async def use_lease(self):
        """Attach keys to a lease, which is then revoked, or expires."""
        lease = await self.client.grant(ttl=3)
        for number in range(3):
            await self.client.put(f"leased/{lease}/{number}", self.name, lease=lease)
        if lease % 2:
            await self.client.revoke(lease)
        await asyncio.sleep(0.5)

    async def hold_lock(self):
        """Hold one lock from the start to the end."""
        try:
            async with self.client.lock(f"own-{self.name}", ttl=TTL) as lock:
                await self.ended.wait()
                await lock.put(f"held/{self.name}", "until the end")
        except LockLost as error:
            self.note("lost", str(error))

    async def take_turn(self):
        async with self.client.lock("shared", ttl=TTL) as lock:
            began = time.monotonic()
            await lock.put("turn", self.name)
            self.note("owned", SHARED_LOCK, lock.token, began, time.monotonic())

    async def work(self, part):
        while True:
            began = time.monotonic()
            try:
                await asyncio.sleep(0.5)
            finally:  # the partition must not move before its work has ended
                self.note("owned", part.number, part.token, began, time.monotonic())

    async def work_until(self, stop):
        partitions = self.client.partitions("jobs", count=PARTITIONS, ttl=TTL)
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(partitions.run(self.work))
            await stop
            partitions.stop()

    async def work_briefly(self):
        """Join as another worker, and leave again, so that partitions keep moving."""
        await self.work_until(asyncio.sleep(random.uniform(2, 4)))
        await asyncio.sleep(random.uniform(1, 3))


def end_with_parent():
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


async def main(name, path, *endpoints):
    threading.Thread(target=end_with_parent, daemon=True).start()
    with open(path, "w") as notes:
        async with Client(*endpoints, timeout=30) as client:
            await Participant(client, name, notes).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
