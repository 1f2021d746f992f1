"""The dashboard follows the handoffs of a named ring."""

from twisted.internet.defer import Deferred

from tests.end_to_end.browsing import EVIL, BrowserTestCase
from tests.selection import slow


class EmptyStorage:
    def __init__(self, hanging=()):
        self.hanging = {vnode: Deferred() for vnode in hanging}

    async def dump(self, vnode):
        if vnode in self.hanging:
            await self.hanging[vnode]
        yield b""

    async def load(self, vnode, piece):
        pass

    async def drop(self, vnode):
        pass


@slow
class NamedRingTests(BrowserTestCase):
    async def test_a_hanging_dump_and_a_dead_worker_are_shown(self):
        address = (await self.formed(1)).servers[0].address
        ring = self.client(address).ring("counters")
        await ring.create(8)
        storage = EmptyStorage(hanging=[7])
        page = await self.opened(address)
        async with ring.join(storage, worker="a", directory=self.directory / "a"):
            async with ring.join(EmptyStorage(), worker=EVIL, directory=self.directory / "b"):
                moves = "1 of 8 vnodes still to move", f"a → {EVIL}: 1 vnode", "0\N{EN DASH}3, 7"
                await self.until_in(page, "#named-rings", *moves, "has a stuck handoff")
                await self.until_in(page, "#health", "1 problem")
                storage.hanging.pop(7).callback(None)
                await self.until_in(page, "#named-rings", "settled")
                await self.until_in(page, "#health", "Healthy")
            await self.until_in(page, "#named-rings", "down", "uring ring abandon --ring counters")
            await self.until_in(page, "#health", "1 problem")
            await ring.abandon(EVIL)
