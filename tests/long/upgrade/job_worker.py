"""A worker that shares timers and schedules with one of another version, and notes each attempt.

It runs with the client of either release, so it imports nothing else from this checkout:

    python job_worker.py NAME NOTES ENDPOINT...

It exits when the key END exists and no timer is due any more, or when its standard input is closed.
"""

import asyncio
import itertools
import json
import os
import random
import sys
import threading
import time

from uring.client.asyncio import Client

END, TIMERS = "load/end", "shared"
SCHEDULES = ("first", "second", "third")
TTL = 15
RETRIES = 1
FAILURES = {"plain": 0, "moved": 0, "retried": 1, "failing": RETRIES + 1}
"""The kinds of one-time timers that run, and how many of their attempts fail."""
KINDS = (*FAILURES, "cancelled", "waiting")
RECURRING = "recurring"


def failures(job, due):
    """Return how many attempts of a run fail.  The name of a timer begins with its kind."""
    kind = job.partition("/")[0]
    if kind in KINDS:
        return FAILURES.get(kind, 0)
    return {0: RETRIES + 1, 5: 1}.get(round(due) % 10, 0)


class JobWorker:
    def __init__(self, client, name, notes):
        self.client, self.name, self.notes = client, name, notes
        self.timers = client.timers(TIMERS)

    def note(self, *fields):
        print(json.dumps(fields), file=self.notes, flush=True)

    async def run(self):
        async with asyncio.TaskGroup() as tasks:
            setting = tasks.create_task(self.set_timers())
            while not setting.done() or await self.has_due_timers():
                await self.work(random.uniform(3, 5))
                await asyncio.sleep(random.uniform(0, 2))  # the other version takes over

    async def has_due_timers(self):
        left = [each for each in await self.timers.list() if not each.failed]
        return any(each.name.partition("/")[0] in FAILURES for each in left)

    async def set_timers(self):
        await self.set(f"{RECURRING}/{self.name}", every=1, missed="all")
        for number, kind in enumerate(itertools.cycle(KINDS)):
            if await self.client.get(END) is not None:
                return
            name = f"{kind}/{self.name}/{number}"
            if kind in ("moved", "cancelled", "waiting"):
                await self.set(name, after=86400)
            if kind == "cancelled":
                await self.timers.cancel(name)
            if kind in FAILURES:
                await self.set(name, after=random.uniform(0, 3))
            await asyncio.sleep(0.1)

    async def set(self, name, **when):
        timer = await self.timers.set(name, data={"name": name}, **when)
        self.note("set", name, timer.due.timestamp())

    async def work(self, seconds):
        timers = self.client.timers(TIMERS, ttl=TTL)
        schedules = [
            self.client.schedule(name, every=1, missed="all", retries=RETRIES, ttl=TTL)
            for name in SCHEDULES
        ]
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(timers.run(self.job, retries=RETRIES))
            for schedule in schedules:
                tasks.create_task(schedule.run(self.job))
            await asyncio.sleep(seconds)
            for each in (timers, *schedules):
                each.stop()

    async def job(self, run):
        name, due = run.timer or run.name, run.due.timestamp()
        self.note("ran", name, due, run.attempt, run.id, time.time(), run.data)
        await asyncio.sleep(random.uniform(0, 0.2))
        if run.attempt <= failures(name, due):
            raise RuntimeError("this attempt is meant to fail")


def exit_with_parent():
    os.read(sys.stdin.fileno(), 1)
    os._exit(1)


async def main(name, path, *endpoints):
    threading.Thread(target=exit_with_parent, daemon=True).start()
    with open(path, "w") as notes:
        async with Client(*endpoints, timeout=30) as client:
            await JobWorker(client, name, notes).run()


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
