"""A worker for ``keyed_timers``: ``keyed_worker DIRECTORY blocking|asyncio|twisted``.

Its jobs log how long ``is_held`` was true.  A timer's data is its key.
"""

import asyncio
import os
import random
import sys
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

from twisted.internet.task import deferLater, react

import uring.client.asyncio
import uring.client.sync
from uring.client import Snooze

EVENTS = "keyed"
PER_KEY = 2


class Worker:
    def __init__(self, directory, kind):
        self._events = os.open(Path(directory, EVENTS), os.O_WRONLY | os.O_APPEND | os.O_CREAT)
        self._kind = kind

    def _log(self, event, run, *fields, at=None):
        """The claims of one transaction share a token, so the name identifies an attempt too."""
        line = (event, os.getpid(), at or time.time(), run.timer, run.token, *fields, "\n")
        os.write(self._events, " ".join(map(str, line)).encode())

    @contextmanager
    def _attempt(self, run):
        """Yield the times to sleep, so that all clients can share the job."""
        self._log("began", run, run.data, self._kind)
        try:
            yield self._sleeps(run)
            if random.random() < 0.05:
                raise random.choice([Snooze(0.5), OSError("try again")])
            self._log("succeeded", run, run.data)
        finally:
            self._log("left" if run.is_held else "lost", run)

    def _sleeps(self, run):
        for _ in range(random.randint(1, 12)):
            yield 0.03
            now = time.time()  # before the check, because the process may be paused at any time
            if not run.is_held:
                raise OSError("the run is lost")
            self._log("held", run, at=now)

    def run_blocking(self, client):
        def job(run):
            with self._attempt(run) as sleeps:
                for seconds in sleeps:
                    time.sleep(seconds)

        run_timers(client, job)

    async def run_async(self, client, sleep):
        async def job(run):
            with self._attempt(run) as sleeps:
                for seconds in sleeps:
                    await sleep(seconds)

        async with client:
            await run_timers(client, job)


def run_timers(client, job):
    def rate_limit(key):
        return client.rate_limit(key, rate=10) if key.startswith("limited") else None

    timers = client.timers("reminders", ttl=3)
    return timers.run(job, per_key=PER_KEY, rate_limit=rate_limit, retries=100, backoff=(0.2, 1))


def main(directory, kind):
    worker = Worker(directory, kind)
    if kind == "blocking":
        worker.run_blocking(uring.client.sync.Client())
    elif kind == "asyncio":
        asyncio.run(worker.run_async(uring.client.asyncio.Client(), asyncio.sleep))
    else:
        react(lambda reactor: worker.run_async(uring.client.Client(), partial(deferLater, reactor)))


if __name__ == "__main__":
    main(*sys.argv[1:])
