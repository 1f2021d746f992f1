"""A worker of the latest release, and one of this checkout, forward to each other."""

import asyncio
import hashlib
import os
import random
from collections import Counter
from itertools import permutations
from pathlib import Path

import aiohttp

from contrib import ROOT, SOURCE
from tests.long.routers.load import counting, new_session, no_failures, nothing_ran_twice
from tests.long.routers.stubborn_calls import new_request
from tests.long.routers.stubborn_site import StubbornSite, url_of
from tests.long.runner import none_of
from tests.support.older_release import older_source
from uring.integrations.asgi import RingRouter, Router

UPLOAD = random.Random(0).randbytes(3_000_000)
PIECE_BYTES = 500_000


# -- exchanges, which return "ok" or what has happened instead -------------------------------------


async def _post(session, url, key, data, content):
    async with session.post(new_request(url, key, "add")[1], data=data) as response:
        if not response.ok:
            return await response.text()
        is_intact = (await response.json())["digest"] == hashlib.sha256(content).hexdigest()
        return "ok" if is_intact else "a damaged body"


async def request(session, url, key):
    return await _post(session, url, key, b"short", b"short")


async def upload(session, url, key):
    async def pieces():
        for start in range(0, len(UPLOAD), PIECE_BYTES):
            yield UPLOAD[start : start + PIECE_BYTES]
            await asyncio.sleep(0.1)

    return await _post(session, url, key, pieces(), UPLOAD)


async def stream(session, url, key):
    async with session.get(new_request(url, key, "lines")[1], params={"seconds": 1}) as response:
        text = await response.text()
        return "ok" if text == "0\n1\n2\n3\n" else text


async def socket(session, url, key):
    async with session.ws_connect(new_request(url, key, "echo")[1]) as connection:
        for text in ("short", "long" * 50_000, "é"):
            await connection.send_str(text)
            if (await connection.receive()).data != text:
                return connection.close_code
        try:
            await connection.receive(timeout=1)
        except TimeoutError:
            return "ok"
        return connection.close_code


EXCHANGES = request, upload, stream, socket


async def _exchange_during(work, entry, key):
    """Repeat every exchange until ``work`` is done, and then once more.  Count the outcomes."""

    async def once(exchange):
        try:
            outcome = await exchange(session, url_of(entry), key)
        except (aiohttp.ClientError, TimeoutError) as error:
            outcome = repr(error)
        outcomes[exchange.__name__, outcome] += 1

    async def repeat(exchange):
        while not task.done():
            await once(exchange)
            await asyncio.sleep(0.05)
        await once(exchange)

    outcomes = Counter()
    task = asyncio.create_task(work)
    async with new_session() as session:
        await asyncio.gather(task, *map(repeat, EXCHANGES))
    return outcomes


def _all_succeed(what, outcomes, *allowed):
    failed = (it for it in outcomes.items() if it[0][1] != "ok" and it[0] not in allowed)
    return none_of(f"{what}: failures among {outcomes.total()} exchanges", failed)


# -- the drills ------------------------------------------------------------------------------------


async def _mixed(site, router):
    async def restart(worker):
        await asyncio.sleep(0.5)  # every exchange is under way
        await stubborn.restart(worker)
        await stubborn.settle()

    async def package_of(key):
        async with new_session() as session, session.post(f"{site.url}/counters/{key}") as response:
            return Path((await response.json())["package"])

    released = Path(await asyncio.to_thread(older_source))
    stubborn = StubbornSite(site, router)
    await stubborn.add(1, PYTHONPATH=f"{released}{os.pathsep}{ROOT}")
    await stubborn.add(1)
    await stubborn.settle()
    old, new = site.workers
    names = {old: "the release", new: "this checkout"}
    packages = {old: (released / "uring").resolve(), new: (SOURCE / "uring").resolve()}
    checks = []
    # A stopping uvicorn resets the connections that it has not read yet.
    async with counting(f"{site.url}/retrying", keys=12, pause=0.3) as replies:
        for entry, owner in permutations(site.workers):
            (key,) = await stubborn.keys_of(owner, 1)
            route = f"from {names[entry]} to {names[owner]}"
            is_right = await package_of(key) == packages[owner]
            steady = await _exchange_during(asyncio.sleep(2), entry, key)
            restarting = await _exchange_during(restart(owner), entry, key)
            checks += [
                (f"{owner.name} runs {names[owner]}", is_right),
                _all_succeed(route, steady),
                _all_succeed(f"{route}, which restarts", restarting, ("socket", 1012)),
            ]
    return [*checks, no_failures(replies), nothing_ran_twice(site), stubborn.no_tracebacks()]


async def mixed(site):
    return await _mixed(site, Router)


async def ring_mixed(site):
    return await _mixed(site, RingRouter)
