"""An operator sees a new member's snapshot in ``uring members`` and in the dashboard."""

import json

from contrib.cluster import free_ports
from tests.end_to_end.base import CommandTestCase
from tests.end_to_end.browsing import PHONE, BrowserTestCase
from tests.selection import slow
from uring.errors import StillLearning

REPLACE_PROGRESS = """(progress) => {
  const send = fetch;
  window.fetch = async (path, options) => {
    const response = await send(path, options);
    if (path !== "/cluster") return response;
    const nodes = await response.json();
    for (const node of nodes) node.snapshot &&= progress;
    return Response.json(nodes);
  };
}"""


@slow
class SnapshotProgressTests(BrowserTestCase, CommandTestCase):
    async def test_a_snapshot_is_shown_until_it_has_arrived(self):
        options = "--snapshot-entries=5", "--trailing-entries=1", "--request-timeout-ms=1000"
        cluster = await self.formed(1, *options)
        client, self.endpoints = cluster.clients[0].rest, cluster.servers[0].address

        async def is_compacted():
            await client.put(f"key/{(await client.status())['revision']}", "v" * 200_000)
            return (await client.status())["first_index"] > 10

        await self.until(is_compacted)
        # With this reserve, the newcomer accepts no chunk, so the transfer lasts.
        port = free_ports(1)[0]
        full = self.server(2, port, [self.endpoints], ["--disk-reserve-mb=1000000000"])
        full.start()

        async def is_added():
            try:
                await client.add_member(2, full.address)
            except StillLearning:
                return True

        await self.until(is_added)
        page = await self.opened(self.endpoints)
        await self.until_in(page, "#members tbody tr:nth-child(2)", "Snapshot: 0 % of about", "MiB")

        async def is_listed():
            return "0 % of about" in (await self.uring("members")).splitlines()[2]

        await self.until(is_listed)

        progress = {"sent_bytes": 2**30, "total_bytes": 2**32, "seconds_left": 170.5}
        await page.evaluate(f"({REPLACE_PROGRESS})({json.dumps(progress)})")
        await self.until_in(page, "#members", "25 % of about 4.0 GiB, 3 min left")
        self.assertEqual(await page.evaluate("document.querySelector('progress').value"), 25)
        await page.look_like(*PHONE)
        self.assertTrue(await page.evaluate("document.documentElement.scrollWidth <= innerWidth"))

        await full.die()
        self.server(2, port, [self.endpoints]).start()
        await self.until_in(page, "#voters", "2 of 2")
        await page.until("!document.querySelector('#members progress')")
        self.assertEqual([each["snapshot"] for each in await self.json("members")], [None, None])
