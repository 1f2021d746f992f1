"""A ``RingRouter`` waits for long calls before a stop or a move, and serves meanwhile."""

import asyncio
import time
from itertools import pairwise, product

from tests.long.routers.journal import entries
from tests.long.routers.load import counting, new_session, no_failures, nothing_ran_twice, post
from tests.long.routers.stubborn_calls import EVENTS, TASKS, calling, new_request
from tests.long.routers.stubborn_site import StubbornSite, url_of
from tests.long.runner import none_of
from uring.integrations.asgi import RingRouter

TASK_SECONDS = 20
DOWNLOAD_SECONDS = 10
PAUSE_SECONDS = 0.3


def _longest_wait(replies):
    ordered = sorted(replies, key=lambda reply: (reply.key, reply.ended))
    gaps = (late.ended - early.ended for early, late in pairwise(ordered) if early.key == late.key)
    return max(gaps) - PAUSE_SECONDS


async def ring_restart(site):
    stubborn = StubbornSite(site, RingRouter)
    await stubborn.add(3)
    await stubborn.settle()
    keys = {each: await stubborn.keys_of(each, 1 + len(TASKS)) for each in site.workers}
    tasks = set()
    async with calling(site) as calls:
        for owner, entry in product(site.workers, repeat=2):
            await calls.begin(EVENTS, url_of(entry), keys[owner][0])
        # A stopping uvicorn resets the connections that it has not read yet.
        async with counting(f"{site.url}/retrying", pause=PAUSE_SECONDS) as replies:
            for owner in site.workers:
                for kind, key in zip(TASKS, keys[owner][1:], strict=True):
                    for entry in site.workers:
                        tasks.add(await calls.begin(kind, url_of(entry), key, TASK_SECONDS))
                await stubborn.restart(owner)
                await stubborn.settle()
    print(f"the slowest request took {_longest_wait(replies):.1f} s")
    finished = {each.id for each in entries(site, "task over")}
    return [
        no_failures(replies),
        none_of(f"unfinished tasks among {len(tasks)}", tasks - finished),
        nothing_ran_twice(site),
        stubborn.no_tracebacks(),
    ]


async def ring_download(site):
    async def begin(entry):
        _, url = new_request(url_of(entry), key, "lines")
        return await session.get(url, params={"seconds": DOWNLOAD_SECONDS})

    stubborn = StubbornSite(site, RingRouter)
    await stubborn.add(3)
    await stubborn.settle()
    owner = site.workers[0]
    (key,) = await stubborn.keys_of(owner, 1)
    async with new_session() as session, counting(site.url, pause=PAUSE_SECONDS) as replies:
        downloads = [await begin(entry) for entry in site.workers]
        began = time.monotonic()
        leaving = asyncio.create_task(asyncio.to_thread(stubborn.ring.leave, owner))
        # The download's own key must be served, too.
        while not leaving.done():
            replies.append(await post(session, site.url, key))
            await asyncio.sleep(PAUSE_SECONDS)
        await leaving
        seconds = time.monotonic() - began
        bodies = await asyncio.gather(*(it.read() for it in downloads), return_exceptions=True)
        successor = (await post(session, site.url, key)).data["worker"]
    print(f"the slowest request took {_longest_wait(replies):.1f} s")
    return [
        none_of("broken downloads", (each for each in bodies if not isinstance(each, bytes))),
        (f"the key has moved to {successor} in {seconds:.1f} s", successor != owner.name),
        no_failures(replies),
        stubborn.no_tracebacks(),
    ]
