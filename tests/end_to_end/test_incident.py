"""``uring incident`` over real processes."""

import json
from collections import defaultdict

from tests.end_to_end.base import CommandTestCase
from tests.selection import slow
from uring.cli import exit_codes


class IncidentTests(CommandTestCase):
    @slow
    async def test_killed_leader(self) -> None:
        """The report shows the failure as the survivors saw it, and names who did not answer."""
        cluster = await self.formed(3, "--cluster-name", "Orders")
        led = await self.leader(*cluster.clients)
        await cluster.servers[led - 1].die()
        living = [client for client in cluster.clients if client.node_id != led]
        await self.leader(*living, after=led)
        # Any survivor leads to the others.
        self.endpoints = living[0].address
        shown = await self.json("incident", "--last", "10m")
        self.assertEqual(shown["cluster"], "Orders")
        self.assertEqual([each["answered"] for each in shown["nodes"]].count(False), 1)
        times = [each["time"] for each in shown["events"]]
        self.assertEqual(times, sorted(times))
        # A connection may have been lost at the start, too: the text is there twice then.
        found: dict[str, set[int]] = defaultdict(set)
        for each in shown["events"]:
            found[each["text"]].update(each["told_by"])
        survivors = {1, 2, 3} - {led}
        self.assertEqual(found[f"node {led} lost the leadership"], survivors)
        text = f"uring.peers: node {led} at {cluster.servers[led - 1].address} is disconnected"
        self.assertEqual(found[text], survivors)
        await self.uring("incident", "--last", "10m", "--html", "incident.html")
        page = (self.directory / "incident.html").read_text("utf-8")
        self.assertTrue(page.startswith("<!doctype html>"))
        for part in ("Orders", f"node {led} lost the leadership", "did not answer", "member down"):
            self.assertIn(part, page)

        plain = await self.uring("incident", "--text")
        self.assertIn(f"  node {led} lost the leadership", plain)
        self.assertEqual(json.loads(await self.uring("incident", "--json"))["cluster"], "Orders")

    async def test_nobody(self) -> None:
        """Without any answer there is no report."""
        self.endpoints = "127.0.0.1:1"
        await self.uring("incident", code=exit_codes.UNAVAILABLE)
