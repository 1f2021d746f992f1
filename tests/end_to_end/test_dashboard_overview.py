"""The dashboard's header, and how it names workers and ring nodes."""

import json

from tests.end_to_end.browsing import DELAY_REPLIES, DESKTOP, PHONE, BrowserTestCase
from tests.selection import slow

NOTE_HEALTH = """
window.healthTexts = new Set();
new MutationObserver(() => healthTexts.add(document.getElementById("health")?.textContent))
  .observe(document, { childList: true, characterData: true, subtree: true });
"""
DESCRIBE = """async (worker) => {
  const { workerLabel } = await import("/dashboard/formats.js");
  const { processText } = await import("/dashboard/partition_workers.js");
  return [workerLabel(worker), processText(worker, 1000)];
}"""
CUT_NAMES = """[...document.querySelectorAll("#loads td:first-child")]
  .filter((cell) => cell.scrollWidth > cell.clientWidth).length"""


@slow
class OverviewTests(BrowserTestCase):
    async def test_the_cluster_is_not_called_healthy_until_every_panel_is_read(self):
        address = (await self.formed(1)).servers[0].address
        page = await self.opened(address)
        source = f"{NOTE_HEALTH}; ({DELAY_REPLIES})('GET /jobs.*timers')"
        await page.command("Page.addScriptToEvaluateOnNewDocument", source=source)
        await page.go(f"http://{address}/")
        await page.until("window.delayedReplies > 0")
        await page.until_text("1 of 1", "Nobody holds")
        self.assertNotIn("Healthy", await page.evaluate("[...healthTexts]"))
        await page.evaluate("releaseReplies()")
        await self.until_in(page, "#health", "Healthy")

    async def test_a_followers_header_names_the_leader(self):
        cluster = await self.formed(2)
        leader = await self.leader(*cluster.clients)
        follower = next(each for each in cluster.servers if each.node_id != leader)
        page = await self.opened(follower.address)
        await self.until_in(page, ".bar", f"the leader is node {leader}")

    async def test_a_worker_is_described_only_by_what_it_has_told(self):
        page = await self.opened((await self.formed(1)).servers[0].address)
        await page.until_text("1 of 1")
        nothing = {"id": 7, "name": "7", "host": None, "pid": None, "started_at": None}
        for told, expected in (
            ({}, ["7", "unknown process"]),
            ({"host": "web", "pid": 5}, ["web:5", ""]),
            ({"host": "web", "pid": 5, "name": "a"}, ["a", "web · pid 5"]),
            ({"host": "web"}, ["7", "web"]),
            ({"pid": 5, "started_at": 990}, ["7", "pid 5 · up 10 s"]),
        ):
            texts = await page.evaluate(f"({DESCRIBE})({json.dumps(nothing | told)})")
            self.assertEqual(texts, expected)

    async def test_ring_nodes_whose_names_differ_at_the_end_can_be_told_apart(self):
        address = (await self.formed(1)).servers[0].address
        client = self.client(address)
        await client.timers("mails").set("a", after=3600)  # its card makes the ring's narrow
        await client.set_ring_size(64)
        for number in range(7):
            await client.add_ring_node(f"cache-eu-west-{number}")
        await client.add_ring_node("cache" * 12)
        page = await self.opened(address)
        await self.until_in(page, "#loads", "cache-eu-west-6")
        await self.until_in(page, "#timers", "mails")
        for size in DESKTOP, PHONE:
            await page.look_like(*size)
            self.assertEqual(await page.evaluate(CUT_NAMES), 0, size)
