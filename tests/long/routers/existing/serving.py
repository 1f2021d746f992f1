"""Serves an application's source on a site."""

import asyncio

from tests.long.routers.existing.sources import FILES, router_name
from tests.long.runner import none_of
from tests.support.servers import HOST
from tests.support.waiting import HEALTH_CHECK_SECONDS, wait_until
from uring.client.internal import context_of
from uring.client.routers.calls import RouterCalls
from uring.core.recipes.routers import TROUBLESHOOTING
from uring.core.recipes.worker_reports import REPORT_SECONDS
from uring.errors import UringError
from uring.utils.runtime import threaded

UVICORN_WORKERS = "--workers=3", f"--timeout-worker-healthcheck={HEALTH_CHECK_SECONDS}"


async def eventually(condition, what):
    return await asyncio.to_thread(wait_until, condition, what, ignoring=UringError, interval=0.25)


class Service:
    """``settings`` are those of each ``AsgiServer``."""

    def __init__(self, site, source, **settings):
        self.site = site
        self._settings = settings
        self._calls = RouterCalls(context_of(site.connect()), router_name(source))
        for name, text in FILES.items():
            (site.directory / name).write_text(text)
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

    def _workers(self):
        return threaded.run(self._calls.summary())["workers"]

    def pids(self):
        return {int(each["process"].split()[-1]) for each in self._workers()}

    def count_keys(self):
        return sum(each["keys"] for each in self._workers())

    async def wait_for_workers(self, count):
        await eventually(lambda: len(self.pids()) == count, f"{count} workers are listed")
        return self.pids()

    def warnings(self):
        """Return the lines in which a router has warned of a mistake."""
        lines = (line for each in self.site.workers for line in each.output.splitlines())
        return [line for line in lines if TROUBLESHOOTING in line]

    async def no_warnings(self):
        # Before a worker warns about its pattern, it waits for the other workers' reports.
        await asyncio.sleep(REPORT_SECONDS + 3)
        return none_of("warnings about mistakes", self.warnings())

    def no_tracebacks(self):
        names = (each.name for each in self.site.workers if "Traceback" in each.output)
        return none_of("servers that logged a traceback", names)
