"""The dashboard shows the workers of routers."""

from tests.end_to_end.browsing import EVIL, BrowserTestCase
from tests.selection import slow
from tests.support.router_keys import DRAINING, SESSIONS, router_keys


@slow
class RouterTests(BrowserTestCase):
    async def test_workers_are_shown_with_their_keys_and_not_as_locks(self):
        address = (await self.formed(1)).servers[0].address
        client = self.client(address)
        page = await self.opened(address)
        for fields in (SESSIONS, SESSIONS | DRAINING):
            lease = await client.grant(600)
            for key, value in router_keys("ui", lease, **fields).items():
                await client.put(key, value, lease=lease)
        lease = await client.grant(600)
        for key, value in router_keys("chats", lease, "a", "b", process=EVIL, max_keys=2).items():
            await client.put(key, value, lease=lease)
        await self.until_in(page, "#routers", "chats", "2 keys", EVIL, "full", "2 of 2")
        await self.until_in(page, "#routers", "SessionRouter", "running", "draining for up to 45")
        await self.until_in(page, "#leases", "All leases belong to workers")
        await self.until_in(page, "#health", "Healthy")
