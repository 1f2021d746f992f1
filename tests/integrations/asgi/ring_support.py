"""Runs the workers of a ``RingRouter`` in this process, with a ring of two vnodes."""

import asyncio
from itertools import count
from pathlib import Path

from tests.integrations.asgi.support import (
    NAME,
    RouterTestCase,
    body,
    eventually,
    start,
)
from tests.support.disk import directory_in_memory
from tests.support.waiting import WAIT_SECONDS
from uring.client.asyncio import Client
from uring.client.routers import ring_owners
from uring.core.recipes.partitions import partition_number
from uring.integrations.asgi import FolderStorage, RingRouter

SIZE = 2
STAYING, MOVING = (
    next(f"k{n}" for n in count() if partition_number(f"k{n}", SIZE) == vnode)
    for vnode in range(SIZE)
)
"""A key of the vnode that the first worker keeps, and one of that which the second one gets."""
ALSO_MOVING = next(f"other{n}" for n in count() if partition_number(f"other{n}", SIZE) == 1)
PATH = f"/rooms/{MOVING}"


class Storage(FolderStorage):
    def __init__(self, root, events):
        super().__init__(root)
        self.events = events
        self.is_failing = False
        self.failures = 0

    async def dump(self, vnode):
        self.events.append(f"dump {vnode}")
        async for piece in super().dump(vnode):
            yield piece

    async def load(self, vnode, piece):
        if self.is_failing:
            self.failures += 1
            raise OSError("the disk is full")
        await super().load(vnode, piece)


def owners_of(server):
    return server.app._worker().owners


def vnodes_of(server):
    return owners_of(server)._worker.vnodes


class RingRouterTestCase(RouterTestCase):
    def setUp(self):
        super().setUp()
        # On a loaded machine, the cluster could otherwise count as unreachable.
        self.patch(ring_owners, "CONTACT_SECONDS", WAIT_SECONDS)
        self.base = Path(self.enterContext(directory_in_memory()))
        self.storages = {name: Storage(self.base / name / "vnodes", self.events) for name in "abc"}

    def ring_router(self, name, **options):
        defaults = {
            "key": "/rooms/{key}",
            "lifespan": self.lifespan,
            "timeout": WAIT_SECONDS,
            "shutdown_timeout": WAIT_SECONDS,
            "ttl": 600,
            "storage": self.storages[name],
            "worker": name,
            "directory": self.base / name / "ring",
            "client": options.get("client") or Client(self.endpoint),
        }
        return RingRouter(self.application(name), NAME, **defaults | options)

    async def worker(self, name="a", **options):
        await self.client.ring(NAME).create(SIZE)
        return await self.serve(self.ring_router(name, **options))

    async def pair(self, **options):
        """Return the owners of STAYING and of MOVING."""
        first = await self.worker("a", **options)
        second = await self.worker("b", **options)
        await self.moved(second)
        self.events.clear()
        return first, second

    async def moved(self, target):
        await eventually(lambda: 1 in vnodes_of(target), "the move")

    def held_view(self):
        """Add the view "held", which responds once the event that this returns is set."""
        release = asyncio.Event()
        self.addCleanup(release.set)

        @self.view
        async def held(scope, receive, send):
            self.events.append("held")
            await release.wait()
            self.events.append("released")
            await send(start())
            await send(body(b"done"))

        return release

    async def hold(self, server, key=MOVING, method="POST"):
        before = self.events.count("held")
        request = server.request(f"/rooms/{key}/held", method)
        await eventually(lambda: self.events.count("held") > before)
        return request

    async def assertRestarted(self, socket):
        self.assertEqual((await socket).sent[-1], {"type": "websocket.close", "code": 1012})

    async def assertEchoes(self, socket):
        index = len(socket.sent)
        socket.say({"type": "websocket.receive", "text": "here"})
        self.assertEqual((await socket.message(index)).get("text"), "here")
