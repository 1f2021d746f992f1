"""Serves an application's source on a site."""

import asyncio

from tests.long.routers.existing.sources import router_name
from tests.long.runner import none_of
from tests.support.servers import HOST
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client.internal import context_of
from uring.client.routers.calls import RouterCalls
from uring.errors import UringError
from uring.utils.runtime import threaded

UVICORN_WORKERS = "--workers=3", f"--timeout-worker-healthcheck={WAIT_SECONDS:.0f}"


async def eventually(condition, what):
    return await asyncio.to_thread(wait_until, condition, what, ignoring=UringError, interval=0.25)


class Service:
    """``settings`` are those of each ``AsgiServer``."""

    def __init__(self, site, source, **settings):
        self.site = site
        self._settings = settings
        self._calls = RouterCalls(context_of(site.connect()), router_name(source))
        self.install(source)

    def install(self, source):
        (self.site.directory / "service.py").write_text(source)

    @property
    def url(self):
        """The address of the only server, or else of nginx."""
        first, *others = self.site.workers
        return self.site.url if others else f"http://{HOST}:{first.port}"

    async def add(self, count, *options):
        await self.site.add(count, "service:app", *options, **self._settings)

    async def start(self, count, *options):
        """Start servers with three workers in all, and return the IDs of those processes."""
        await self.add(count, *options)
        return await self.wait_for_workers(3)

    def pids(self):
        workers = threaded.run(self._calls.summary())["workers"]
        return {int(each["process"].split()[-1]) for each in workers}

    async def wait_for_workers(self, count):
        await eventually(lambda: len(self.pids()) == count, f"{count} workers are listed")
        return self.pids()

    def no_tracebacks(self):
        names = (each.name for each in self.site.workers if "Traceback" in each.output)
        return none_of("servers that logged a traceback", names)
