"""A worker with any of the Python clients: ``worker.py KIND TTL GRACE``.  KIND is also its set."""

import asyncio
import os
import sys
import time
from contextlib import contextmanager
from functools import partial
from pathlib import Path

POLL_SECONDS = 0.1


@contextmanager
def journaled(directory, kind, item):
    def note(verb):
        with (directory / "journal").open("a") as journal:
            print(verb, kind, item.name, item.token, os.getpid(), file=journal)

    note("start")
    try:
        yield
    finally:
        note("stop")


@contextmanager
def prepared(kind, item):
    """Yield the checkpoint's key and value, or None, and the file that delays the stop."""
    if Path("fail").exists():
        raise OSError("the feed is down")
    source = Path("checkpoint")
    key = f"checkpoints/items/{kind}/{item.name}"
    with journaled(Path(), kind, item):
        yield (key, source.read_text()) if source.exists() else None, Path(f"slow-{item.name}")


def blocking_work(item):
    with prepared("blocking", item) as (checkpoint, slow):
        if checkpoint:
            item.put(*checkpoint)
        item.wait_lost()
        while slow.exists():
            time.sleep(POLL_SECONDS)


async def async_work(kind, sleep, item):
    with prepared(kind, item) as (checkpoint, slow):
        try:
            if checkpoint:
                await item.put(*checkpoint)
            await item.wait_lost()
        finally:
            while slow.exists():
                await sleep(POLL_SECONDS)


def run_blocking(options):
    from uring.client.sync import Client

    with Client() as client:
        client.assignments("blocking", **options).run(blocking_work)


def run_asyncio(options):
    from uring.client.asyncio import Client

    async def main():
        async with Client() as client:
            work = partial(async_work, "asyncio", asyncio.sleep)
            await client.assignments("asyncio", **options).run(work)

    asyncio.run(main())


def run_twisted(options):
    from twisted.internet.task import deferLater, react
    from twisted.logger import globalLogBeginner, textFileLogObserver

    from uring.client import Client

    async def main(reactor):
        async with Client() as client:
            work = partial(async_work, "twisted", partial(deferLater, reactor))
            await client.assignments("twisted", **options).run(work)

    globalLogBeginner.beginLoggingTo([textFileLogObserver(sys.stderr)], redirectStandardIO=False)
    react(main)


if __name__ == "__main__":
    name, ttl, grace = sys.argv[1:]
    run = {"blocking": run_blocking, "asyncio": run_asyncio, "twisted": run_twisted}[name]
    run({"count": 2, "worker": "subject", "ttl": float(ttl), "grace": float(grace)})
