"""The clients of ``stubborn_service.py``."""

import asyncio
from contextlib import asynccontextmanager
from itertools import count
from typing import NamedTuple

import aiohttp

from tests.long.routers.load import new_session
from tests.long.routers.stubborn_site import eventually

RECONNECT_SECONDS = 1
_request_ids = count()


class Kind(NamedTuple):
    method: str
    view: str
    hangs_up: bool = False
    """Whether the client leaves once the view has begun.  Django then cancels its view."""

    def __str__(self):
        return f"{self.method}-{self.view}{'-hangup' * self.hangs_up}"


EVENTS = Kind("GET", "events")
ENDLESS = [
    *(Kind("SOCKET", f"{each}-socket") for each in ("queue", "split", "cleanup")),
    *(Kind("GET", "poll"), EVENTS, Kind("GET", "download")),
]
TASKS = [Kind("POST", "spawn"), Kind("POST", "background")]
WRITING = [
    *(
        Kind(method, view)
        for view in ("def", "to-thread", "executor", "django")
        for method in ("GET", "POST")
    ),
    Kind("GET", "django", hangs_up=True),
    *TASKS,
]


def new_request(url, key, view):
    """Return the ID and the URL of a request."""
    request_id = f"{view}-{next(_request_ids)}"
    return request_id, f"{url}/counters/{key}/{view}/{request_id}"


class Calls:
    """Like a browser, a client repeats an endless call whenever it ends."""

    def __init__(self, site, session, group):
        self.outcomes = {}
        """By ID: a close code, a status, or the name of an exception."""
        self.tasks = []
        self._site = site
        self._session = session
        self._group = group

    async def begin(self, kind, url, key, seconds=0):
        """Return the call's ID once it runs.  If it writes, it does so for ``seconds``."""
        request_id, address = new_request(url, key, kind.view)

        async def keep_calling():
            await self._call(kind, request_id, f"{address}?seconds={seconds}")
            while kind in ENDLESS:
                await asyncio.sleep(RECONNECT_SECONDS)
                await self._call(kind, *new_request(url, key, kind.view))

        task = self._group.create_task(keep_calling())
        self.tasks.append(task)
        executed = self._site.directory / "executed"
        await eventually(lambda: request_id in executed.read_text().split(), f"{kind} runs")
        if kind.hangs_up:
            await asyncio.sleep(0.5)
            task.cancel()
        return request_id

    async def _call(self, kind, request_id, url):
        try:
            self.outcomes[request_id] = await self._outcome(kind.method, url)
        except (aiohttp.ClientError, TimeoutError) as error:
            self.outcomes[request_id] = type(error).__name__

    async def _outcome(self, method, url):
        if method == "SOCKET":
            async with self._session.ws_connect(url) as socket:
                await socket.receive()
                return socket.close_code
        async with self._session.request(method, url) as response:
            await response.read()
            return response.status


@asynccontextmanager
async def calling(site):
    async with new_session() as session, asyncio.TaskGroup() as group:
        calls = Calls(site, session, group)
        yield calls
        for each in calls.tasks:
            each.cancel()
