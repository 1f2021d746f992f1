"""The workers of ``stubborn_service.py``, for either router."""

import asyncio
import inspect
from itertools import count

from tests.long.routers.load import new_session, post
from tests.long.routers.ring_site import RingSite
from tests.long.runner import none_of
from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS, wait_until

SERVICE = "tests.long.routers.stubborn_service:app"
VNODES = 64
"""Enough for one of three workers to have a vnode for each kind of call."""


def url_of(worker):
    return f"http://{HOST}:{worker.port}"


async def eventually(condition, what):
    return await asyncio.to_thread(wait_until, condition, what, interval=0.1)


class StubbornSite:
    def __init__(self, site, router):
        self.site = site
        self.ring = RingSite(site, SERVICE, VNODES) if router.__name__ == "RingRouter" else None
        self.keys = []
        """All keys that have been looked at."""
        self._router = router
        self._names = (f"probe-{number}" for number in count())

    def default(self, option):
        return inspect.signature(self._router).parameters[option].default

    async def add(self, count, *options, **variables):
        await self.site.add(count, SERVICE, *options, ROUTER=self._router.__name__, **variables)

    async def wait_until_serving(self):
        """gunicorn listens before its workers have started."""
        async with new_session() as session:
            for worker in self.site.workers:
                async with session.get(f"{url_of(worker)}/ping") as response:
                    response.raise_for_status()

    async def settle(self):
        await self.wait_until_serving()
        if self.ring:
            await asyncio.to_thread(self.ring.wait_until_balanced)

    async def restart(self, worker):
        await asyncio.to_thread(worker.stop)
        worker.start()
        await asyncio.to_thread(worker.wait_until_listening)

    async def keys_of(self, worker, count):
        """Return new keys that ``worker`` owns.  In a ring, no two of them share a vnode."""
        found = {}
        async with new_session() as session, asyncio.timeout(WAIT_SECONDS):
            while len(found) < count:
                reply = await post(session, self.site.url, next(self._names))
                assert reply.status == 200, reply
                self.keys.append(reply.key)
                if reply.data["worker"] == worker.name:
                    found[reply.data["vnode"] if self.ring else reply.key] = reply.key
        return list(found.values())

    async def every_key_answers(self):
        async with new_session() as session:
            replies = await asyncio.gather(*(post(session, self.site.url, it) for it in self.keys))
        failed = (each for each in replies if each.status != 200)
        return none_of(f"of {len(replies)} keys, those that do not answer afterwards", failed)

    def no_tracebacks(self):
        noisy = (each.name for each in self.site.workers if "Traceback" in each.output)
        return none_of("workers with a traceback", noisy)
