"""The workers of a ``RingRouter`` join, restart and leave."""

import asyncio
import time
from collections import Counter
from contextlib import suppress

import aiohttp

from tests.long.routers.load import counting, new_session, no_failures, post
from tests.long.routers.ring_site import RingSite
from tests.long.runner import none_of
from tests.support.waiting import WAIT_SECONDS, wait_until

PAUSE_SECONDS = 0.3


async def _scale(site, **variables):
    def restart_each():
        for worker in site.workers:
            worker.stop()
            ring.start(worker)

    ring = RingSite(site, **variables)
    await ring.add(1)
    async with counting(site.url, pause=PAUSE_SECONDS) as growing:
        for _ in range(3):
            await ring.add(1)
        await asyncio.to_thread(ring.wait_until_balanced)
    # A stopping uvicorn resets the connections that it has not read yet, with or without a router.
    async with counting(f"{site.url}/retrying", pause=PAUSE_SECONDS) as restarting:
        await asyncio.to_thread(restart_each)
    async with counting(site.url, pause=PAUSE_SECONDS) as shrinking:
        await asyncio.gather(*(asyncio.to_thread(ring.leave, it) for it in site.workers[:2]))
    for worker in site.workers[:2]:
        await asyncio.to_thread(worker.stop)
    phases = growing, restarting, shrinking
    checks = await ring.check_data([reply for phase in phases for reply in phase])
    noisy = [each.name for each in site.workers if "Traceback" in each.output]
    return [*map(no_failures, phases), *checks, none_of("workers with a traceback", noisy)]


async def ring_fastapi(site):
    return await _scale(site, FRAMEWORK="fastapi")


async def ring_django(site):
    return await _scale(site, FRAMEWORK="django", LEVELDB="1")


async def _worker_of(socket):
    await socket.send_str("who")
    return (await socket.receive()).data


async def ring_sockets(site):
    async def listen(socket):
        await socket.receive()
        return socket.close_code

    async def is_broken_off(response):
        with suppress(aiohttp.ClientPayloadError):
            await response.read()
            return False
        return True

    ring = RingSite(site, LEVELDB="1")
    await ring.add(2)
    await asyncio.to_thread(ring.wait_until_balanced)
    urls = [f"{site.url}/counters/key-{number % 50}" for number in range(200)]
    async with new_session() as session:
        sockets = [await session.ws_connect(url) for url in urls]
        streams = [await session.get(url) for url in urls[:20]]
        closing = asyncio.gather(*map(listen, sockets))
        breaking = asyncio.gather(*map(is_broken_off, streams))
        async with counting(site.url, pause=PAUSE_SECONDS) as replies:
            await ring.add(2)
            began = time.monotonic()
            await asyncio.gather(*(asyncio.to_thread(ring.leave, it) for it in site.workers[:2]))
            seconds = time.monotonic() - began
        codes, broken = await asyncio.wait_for(asyncio.gather(closing, breaking), WAIT_SECONDS)
        owners = {await _worker_of(await session.ws_connect(url)) for url in urls}
    for worker in site.workers[:2]:
        await asyncio.to_thread(worker.stop)
    return [
        (f"all vnodes moved in {seconds:.1f} s: {Counter(codes)}", set(codes) == {1012}),
        (f"{sum(broken)} of {len(streams)} streams were broken off", all(broken)),
        (f"new sockets reach {sorted(owners)}", owners == {"worker-2", "worker-3"}),
        no_failures(replies),
        *await ring.check_data(replies),
    ]


async def ring_backoff(site, backoff_seconds):
    async def keep_listening(key):
        while True:
            async with session.ws_connect(f"{site.url}/counters/{key}") as socket:
                await socket.receive()
                closed[key] += 1

    ring = RingSite(site, LEVELDB="1")
    await ring.add(1)
    closed = Counter()
    async with new_session() as session, asyncio.TaskGroup() as group:
        listeners = [group.create_task(keep_listening(f"key-{n}")) for n in range(50)]
        async with counting(site.url, pause=5) as replies:
            await ring.add(1, FAILING="1")
            await asyncio.sleep(backoff_seconds)
        for each in listeners:
            each.cancel()
    most = max(closed.values(), default=0)
    text = f"{len(closed)} sockets were closed, each at most {most} times in {backoff_seconds} s"
    return [(text, 1 <= most <= 5), no_failures(replies)]


async def ring_workers(site):
    def has_advice():
        return "not --workers 2" in site.workers[0].output

    ring = RingSite(site)
    await ring.add(1, "--workers=2")
    await asyncio.to_thread(wait_until, lambda: all(ring.owners()), "the join")
    await asyncio.sleep(2)
    async with new_session() as session:
        reply = await post(session, site.url, "key-0", "/add/0")
    await asyncio.to_thread(wait_until, has_advice, "the advice", interval=0.5)
    return [("the first process serves, and the second one says what to do", reply.status == 200)]
