"""A client process of the soak: ``python -m tests.long.soak.load KIND COUNTS_FILE ENDPOINT...``.

Everything that it creates has a new name and a short life.  It runs until its parent ends, and
keeps the counts of its activities and of their errors in a file.
"""

import asyncio
import json
import os
import random
import sys
import threading
import time
from collections import Counter
from contextlib import contextmanager
from pathlib import Path
from uuid import uuid4

from uring.client import asyncio as uring_asyncio
from uring.client import sync

LOCK_TASKS = 200
"""So many turns at a time let the nodes put many commands into one log entry."""
ACTIVITY_SECONDS = 60
LOCK_PAUSE_SECONDS, PAUSE_SECONDS = 0.2, 0.5
"""The mean pauses between the turns of the other clients, and between all other activities."""

counts = Counter()


def new_name():
    return f"soak-{uuid4().hex}"


@contextmanager
def counted(activity):
    """Count an activity, or its error: a busy machine loses leases, and lets calls time out."""
    try:
        yield
    except Exception as error:
        counts[f"failed {activity.__name__}: {type(error).__name__}"] += 1
    else:
        counts[activity.__name__] += 1


class AsyncioLoad:
    def __init__(self, endpoints):
        self.endpoints = endpoints
        self.client = uring_asyncio.Client(*endpoints)
        self.timers = self.client.timers(new_name())
        self.has_run = asyncio.Event()

    async def run(self, lock_tasks, lock_pause):
        self.timers.start(self.job)
        others = self.contend, self.watch, self.group, self.connect, self.timer, self.schedule
        await asyncio.gather(
            self.client.run_schedules(),
            *(self.repeat(self.lock, lock_pause) for _ in range(lock_tasks)),
            *(self.repeat(each, PAUSE_SECONDS) for each in others),
        )

    async def repeat(self, activity, pause):
        while True:
            with counted(activity):
                async with asyncio.timeout(ACTIVITY_SECONDS):
                    await activity()
            if pause:
                await asyncio.sleep(random.uniform(0, 2 * pause))

    async def job(self, run):
        self.has_run.set()

    async def lock(self, name=None):
        async with self.client.lock(name or new_name()):
            pass

    async def contend(self):
        name = new_name()
        await asyncio.gather(*(self.lock(name) for _ in range(3)))

    async def watch(self):
        """Read a change from the history, as a watch does that resumes."""
        key = new_name()
        revision = await self.client.put(key, "value")
        try:
            async with self.client.watch(prefix=key, start=revision) as watch:
                await watch.read()
        finally:
            await self.client.delete(key)

    async def group(self):
        group = self.client.group(new_name(), witness=False)
        async with group.join("address"):
            await group.members()

    async def connect(self):
        """A client that lives for a moment, and leaves a key to expire."""
        async with uring_asyncio.Client(*shuffled(self.endpoints)) as client:
            await client.put(new_name(), "value", lease=await client.grant(2))

    async def timer(self):
        name = new_name()
        await self.timers.set(name, after=3600)
        await self.timers.cancel(name)
        self.has_run.clear()
        await self.timers.set(new_name(), after=0.1)
        await self.has_run.wait()

    async def schedule(self):
        schedule, has_run = self.client.schedule(new_name(), every=1), asyncio.Event()

        async def job(run):
            has_run.set()

        schedule.start(job)
        try:
            await has_run.wait()
        finally:
            schedule.stop()
        await asyncio.sleep(1)  # the end of the run is stored in the background
        await schedule.remove()


class BlockingLoad:
    def __init__(self, endpoints):
        self.endpoints = endpoints
        self.client = sync.Client(*endpoints)

    def run(self):
        for activity in (self.watch, self.group, self.connect):
            threading.Thread(target=self.repeat, args=(activity, PAUSE_SECONDS)).start()
        self.repeat(self.lock, LOCK_PAUSE_SECONDS)

    def repeat(self, activity, pause):
        while True:
            with counted(activity):
                activity()
            time.sleep(random.uniform(0, 2 * pause))

    def lock(self):
        with self.client.lock(new_name(), witness=True):
            pass

    def watch(self):
        key = new_name()
        with self.client.watch(prefix=key) as watch, self.client.lock(key):
            watch.read(ACTIVITY_SECONDS)

    def group(self):
        group = self.client.group(new_name())
        with group.join("address"):
            group.members()

    def connect(self):
        with sync.Client(*shuffled(self.endpoints)) as client:
            client.get(new_name())


def shuffled(endpoints):
    return random.sample(endpoints, len(endpoints))


def report(path, parent):
    new = path.with_suffix(".new")
    while os.getppid() == parent:
        new.write_text(json.dumps(dict(counts)))
        new.replace(path)
        time.sleep(0.5)
    os._exit(0)


def main(kind, path, *endpoints):
    threading.Thread(target=report, args=(Path(path), os.getppid()), daemon=True).start()
    if kind == "blocking":
        BlockingLoad(endpoints).run()
    elif kind == "etcd":
        asyncio.run(AsyncioLoad(endpoints).run(1, LOCK_PAUSE_SECONDS))
    else:
        asyncio.run(AsyncioLoad(endpoints).run(LOCK_TASKS, 0))


if __name__ == "__main__":
    main(*sys.argv[1:])
