"""The dashboard during faults and changes."""

import json
from typing import Any

from contrib.cluster import free_ports
from tests.end_to_end.browsing import DESKTOP, BrowserTestCase
from tests.selection import slow


@slow
class TroubleTests(BrowserTestCase):
    """Past events and present problems."""

    async def test_killed_leader(self) -> None:
        """A page that is opened after the leader was killed, and silent, shows both."""
        cluster = await self.formed(3)
        led = await self.leader(*cluster.clients)
        await cluster.servers[led - 1].die()
        living = [client for client in cluster.clients if client.node_id != led]
        leads = await self.leader(*living, after=led)
        witness = next(server for server in cluster.servers if server.node_id not in (led, leads))
        client = self.client(witness.address)

        async def is_told() -> bool:
            told = await client.timeline()
            return any(each["kind"] == "silent" for each in told["events"])

        await self.until(is_told)
        page = await self.opened(witness.address)
        await page.until_text(
            f"node {led} lost the leadership",
            f"node {leads} leads in term",
            f"node {led} stopped responding",
            f"Member down: node {led}",
            "2 of 3",
        )
        for kind in ("leads", "follows", "away", "fault"):
            await page.until(f"document.querySelector('#timeline .{kind}') !== null")
        cluster.servers[led - 1].start()
        await page.until_text(f"node {led} responds again", "3 of 3")

    async def test_no_quorum(self) -> None:
        """Without a quorum a banner says so, in the doctor's words, and what to type."""
        cluster = await self.formed(3)
        await cluster.clients[1].put("beep", "boop")
        page = await self.opened(cluster.servers[1].address)
        await page.until_text("boop", "3 of 3")
        for server in (cluster.servers[0], cluster.servers[2]):
            await server.die()
        await page.until_text("No quorum: cluster", "connection refused", "none")
        told = await page.text()
        found = self.client(cluster.servers[1].address)
        (finding,) = (await found.findings())["findings"]
        self.assertIn(finding["text"], told)
        for command in finding["next"]:
            self.assertIn(command, told)
        self.assertIn(f"uring -e {cluster.servers[0].address} -i 1", told)
        banner = "document.querySelector('.finding.urgent').getBoundingClientRect().width"
        self.assertEqual(await page.evaluate(banner), DESKTOP[0])
        # The earlier value is still shown, and is marked as old.
        await self.until_in(page, "#key-card", "boop", "Out of date: no leader")
        cluster.servers[0].start()
        await page.until_text("2 of 3", "Member down: node 3")

    async def test_not_a_member(self) -> None:
        """A node that nobody has added says how to add it."""
        cluster = await self.formed(1)
        stranger = self.server(2, free_ports(1)[0], [cluster.servers[0].address])
        stranger.start()
        await self.until(self.client(stranger.address).status)
        page = await self.opened(stranger.address)
        await page.until_text("Not a member: node 2", f"members add 2 {stranger.address}")
        await cluster.clients[0].register(2)
        await page.until_text("2 of 2", "node 1 leads")

    async def test_unserved_vnodes(self) -> None:
        """Vnodes whose owner's lease has expired are shown as served by nobody."""
        cluster = await self.formed(1)
        client = cluster.clients[0]
        await client.mring_set_size(8)
        for name, ttl in (("n1", 600), ("n2", 1)):
            await client.execute_as(
                "MRing", "Join", node=name, instance=name, address="127.0.0.1:1", ttl=ttl
            )
        found = await client.execute_as("MRing", "GetHandoffs")
        self.assertEqual(found.data["waiting"], 4)
        page = await self.opened(cluster.servers[0].address)
        await page.until_text("n1 → n2: 4 waiting", "its lease has expired")
        # It owns nothing yet, so nobody misses it.
        self.assertTrue(await self.is_hidden(page, "unserved"))
        lease = (await self.join(client, "n1"))["lease"]
        await self.join(client, "n2", 600)
        for each in found.data["handoffs"]:
            handoff = await client.execute_as("MRing", "GetVnode", vnode=each["vnode"])
            about = {"vnode": each["vnode"], "lease": lease, "joined": handoff.data["joined"]}
            await client.execute_as("MRing", "FinishHandoff", **about)
        await self.join(client, "n2", 1)
        await page.until_text("Nobody serves 4 vnodes of n2", "problem")
        await page.until("document.querySelectorAll('#ring .dead').length > 0")
        await self.join(client, "n2", 600)
        await page.until("document.getElementById('unserved').hidden")

    async def join(self, client: Any, name: str, ttl: float = 600) -> Any:
        """Let a node of the ring take part, or take part again."""
        about = {"node": name, "instance": name, "address": "127.0.0.1:1", "ttl": ttl}
        return (await client.execute_as("MRing", "Join", **about)).data

    async def test_handoffs(self) -> None:
        """Vnodes that wait for their handoff are shown."""
        cluster = await self.formed(1)
        client = cluster.clients[0]
        page = await self.opened(cluster.servers[0].address)
        await page.until_text("Nobody holds", "There are no keys yet.")
        self.assertTrue(await self.is_hidden(page, "ring-card"))
        await client.mring_set_size(8)
        await page.until_text("The ring has no nodes yet")
        leases = {name: (await self.join(client, name))["lease"] for name in ("n1", "n2")}
        await page.until_text("n1 → n2: 4 waiting")
        found = await client.execute_as("MRing", "GetHandoffs")
        handoff = found.data["handoffs"][0]
        vnode = handoff["vnode"]
        await page.until("document.querySelectorAll('#ring .pending').length === 4")
        finished = await client.execute_as(
            "MRing", "FinishHandoff", vnode=vnode, lease=leases["n1"], joined=handoff["joined"]
        )
        self.assertEqual(finished.code, 200)
        await page.until_text("n1 → n2: 3 waiting")
        await page.click("#ring-log summary")
        await page.until_text(f"vnode {vnode}: owned", "n2 takes part, at 127.0.0.1:1")

    async def test_node_that_is_gone(self) -> None:
        """When the node that is asked dies, the page says so and leads to the others."""
        cluster = await self.formed(2)
        page = await self.opened(cluster.servers[1].address)
        await page.until_text("2 of 2")
        await cluster.servers[1].die()
        await page.until_text(f"no response from {cluster.servers[1].address}")
        links = await page.evaluate(
            "[...document.querySelectorAll('#members a')].map((a) => a.href)"
        )
        self.assertIn(f"http://{cluster.servers[0].address}/", links, json.dumps(links))

    async def test_node_that_hangs(self) -> None:
        """A node that accepts connections and does not answer is reported as well."""
        cluster = await self.formed(1)
        (server,) = cluster.servers
        page = await self.opened(server.address)
        await page.until_text("1 of 1", "Nobody holds", "There are no keys yet.")
        server.signal("STOP")
        self.addCleanup(server.signal, "CONT")
        for panel in ("#locks", "#cluster", "#key-card"):
            await self.until_in(page, panel, "Out of date: no answer")
        await page.until_text(f"no response from {server.address}")
