"""A process of the run: ``worker ADDRESS LOG NAME``.  It logs what it does, as lines of JSON."""

import asyncio
import json
import os
import random
import sys
import time
from contextlib import suppress
from itertools import count

from uring.client.asyncio import Client, LockLost, Snapshot
from uring.errors import OutcomeUnknown, UringError

PARTITIONS = 6
KEY = "config/value"


def log(kind, *fields):
    os.write(LOG, json.dumps([kind, NAME, *fields]).encode() + b"\n")


async def hold(kind, held, subject, seconds):
    """Log the period throughout which ``is_held`` was true."""
    began = last = time.monotonic()
    has_held = held.is_held
    try:
        while last - began < seconds:
            await asyncio.sleep(0.1)
            now = time.monotonic()
            if not held.is_held:
                break
            last = now
    finally:
        if has_held:
            log(kind, subject, held.token, began, last)


async def partitions(client):
    async def work(part):
        while True:
            await hold("partition", part, part.number, 1)

    while True:  # leaving and joining makes the partitions move
        jobs = client.partitions("jobs", PARTITIONS)
        asyncio.get_running_loop().call_later(random.uniform(5, 30), jobs.stop)
        with suppress(UringError):
            await jobs.run(work)


async def locks(client):
    while True:
        with suppress(UringError, LockLost):
            async with client.lock("lock", witness=True) as lock:
                await hold("lock", lock, "lock", random.uniform(0.1, 0.6))
        await asyncio.sleep(0.1)


async def schedule(client):
    async def job(run):
        log("run", run.due.timestamp())

    await client.schedule("tick", every=1, missed="all").run(job)


async def write(client):
    for number in count():
        value = f"{NAME}/{number}"
        try:
            log("stored", value, await client.put(KEY, value))
        except OutcomeUnknown:
            log("unknown", value)
        except UringError:
            log("refused", value)
        await asyncio.sleep(0.5)


async def watch(client):
    async for news in client.watch(prefix=KEY, snapshot=True):
        if isinstance(news, Snapshot):
            log("snapshot", news.revision)
        else:
            log("change", news.revision, news.event["Put"]["new"])


async def settings(client):
    async with client.settings("config/") as found:
        log("setting", found.get("value"))
        async for _ in found.changes():
            log("setting", found.get("value"))


async def main():
    async with Client(ADDRESS, timeout=30) as client, asyncio.TaskGroup() as group:
        for role in (partitions, locks, schedule, write, watch, settings):
            group.create_task(role(client))


if __name__ == "__main__":
    ADDRESS, path, NAME = sys.argv[1:]
    LOG = os.open(path, os.O_WRONLY | os.O_APPEND | os.O_CREAT)
    asyncio.run(main())
