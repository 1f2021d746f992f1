"""The dashboard finds the owner of an item."""

import json
import os

from twisted.internet.defer import Deferred

from tests.end_to_end.browsing import EVIL, BrowserTestCase
from tests.selection import slow


@slow
class AssignmentsTests(BrowserTestCase):
    async def search(self, page, text):
        field = "document.getElementById('item-search')"
        await page.evaluate(f"{field}.value = {json.dumps(text)}")
        await page.evaluate(f"{field}.dispatchEvent(new Event('input'))")

    async def test_search_shows_the_owner_of_an_item(self):
        address, name = (await self.formed(1)).servers[0].address, f"a/b&{EVIL}"
        bots = self.client(address).assignments("bots", 2, worker="web-1", grace=0)
        await bots.add(name)
        page = await self.opened(address)
        await self.until_in(page, "#assignments", "bots", "1 item", "0 workers")
        running = Deferred.fromCoroutine(bots.run(lambda bot: bot.wait_lost()))
        self.addCleanup(lambda: bots.stop() or running)
        await self.until_in(page, "#assignments", name, "served", "web-1")
        await page.until("document.querySelector('.map')?.offsetHeight === 0")
        await self.search(page, "missing")
        await self.until_in(page, "#assignments", "No item's name contains “missing”.")
        await self.search(page, name)
        await self.until_in(page, "#assignments", name, "served", "web-1")

    async def test_every_item_is_reached_by_paging_and_found_by_a_part_of_its_name(self):
        address = (await self.formed(1)).servers[0].address
        shops = self.client(address).assignments("shops", 2)
        names = [f"Shop-{number}.example" for number in range(260)]  # more than one request lists
        for name in names:
            await shops.add(name)
        page = await self.opened(address)
        rows = "[...document.querySelectorAll('#assignments tbody tr')].map((e) => e.dataset.key)"
        seen = []
        for number in range(1, 23):
            await self.until_in(page, "#assignments", f"Page {number} of 22")
            seen += await page.evaluate(rows)
            await page.click("[aria-label='Next page of shops']")
        self.assertCountEqual(seen, names)
        await self.search(page, "shop-25")
        await page.until(f"{rows}.length === 11")
        self.assertCountEqual(await page.evaluate(rows), [names[25], *names[250:]])

    async def test_a_worker_without_a_name_appears_by_host_and_process(self):
        address = (await self.formed(1)).servers[0].address
        bots = self.client(address).assignments("unnamed", 2)
        await bots.add("account/1")
        running = Deferred.fromCoroutine(bots.run(lambda bot: bot.wait_lost()))
        self.addCleanup(lambda: bots.stop() or running)
        page = await self.opened(address)
        await self.until_in(page, "#assignments", "account/1", f":{os.getpid()}")
        await page.click("[data-key='assignments:unnamed'] .fold")
        await self.until_in(page, "[data-key='assignments:unnamed'] .name", f":{os.getpid()}")
