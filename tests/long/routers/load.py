"""Clients that never retry."""

import asyncio
import time
from collections import Counter
from contextlib import asynccontextmanager
from itertools import count
from typing import NamedTuple

import aiohttp

from tests.long.runner import none_of
from tests.support.waiting import WAIT_SECONDS

COUNTERS = "tests.long.routers.counters:app"
_request_ids = count()


class Reply(NamedTuple):
    key: str
    status: object
    data: object
    ended: float


def new_session():
    timeout = aiohttp.ClientTimeout(total=None, sock_read=WAIT_SECONDS)
    return aiohttp.ClientSession(connector=aiohttp.TCPConnector(limit=0), timeout=timeout)


async def for_each(items, function, clients=50):
    remaining = iter(items)

    async def work():
        return [await function(each) for each in remaining]

    return [it for part in await asyncio.gather(*(work() for _ in range(clients))) for it in part]


async def post(session, url, key, path="", data=None):
    try:
        async with session.post(f"{url}/counters/{key}{path}", data=data) as response:
            content = await (response.json() if response.ok else response.text())
            return Reply(key, response.status, content, time.monotonic())
    except (aiohttp.ClientError, TimeoutError) as error:
        return Reply(key, repr(error), None, time.monotonic())


@asynccontextmanager
async def counting(url, keys=24, pause=0.05):
    """Yield the replies to one client for each key, which adds to its counter during the block."""
    replies, done = [], asyncio.Event()

    async def keep_adding(key):
        while not done.is_set():
            replies.append(await post(session, url, key, f"/add/{next(_request_ids)}"))
            await asyncio.sleep(pause)

    async with new_session() as session, asyncio.TaskGroup() as group:
        for number in range(keys):
            group.create_task(keep_adding(f"key-{number}"))
        async with asyncio.timeout(WAIT_SECONDS):
            while len({each.key for each in replies}) < keys:
                await asyncio.sleep(0.5)
        yield replies
        await asyncio.sleep(2)
        done.set()


def no_failures(replies):
    return none_of(
        f"failures among {len(replies)} requests", (r for r in replies if r.status != 200)
    )


def nothing_ran_twice(site):
    runs = Counter((site.directory / "executed").read_text().split())
    return none_of("requests that ran twice", (name for name in runs if runs[name] > 1))
