"""Plain HTTP requests, as a program in another language would send them."""

from itertools import cycle

import treq
from twisted.internet.error import ConnectError
from twisted.web.client import HTTPConnectionPool, RequestTransmissionFailed, ResponseFailed

from tests.support.waiting import until


class Rest:
    def __init__(self, reactor, addresses):
        self._addresses = cycle(addresses)
        self._pool = HTTPConnectionPool(reactor)
        self._pool.maxPersistentPerHost = 16

    async def send(self, method, path, **body):
        """Return the status and the JSON of the next node's response."""
        url = f"http://{next(self._addresses)}{path}"
        options = {"json": body} if body else {}
        response = await treq.request(method, url, pool=self._pool, **options)
        return response.code, await response.json() if response.length else None

    async def insist(self, method, path, **body):
        """Like ``send``, but try the nodes in turn until one of them can answer."""

        async def answer():
            status, found = await self.send(method, path, **body)
            return status < 500 and (status, found)

        failures = ConnectError, RequestTransmissionFailed, ResponseFailed
        return await until(answer, f"{method} {path}", ignoring=failures, interval=0.1)

    async def ok(self, method, path, **body):
        status, found = await self.insist(method, path, **body)
        assert status == 200, (method, path, status, found)
        return found
