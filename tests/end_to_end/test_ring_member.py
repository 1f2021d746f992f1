"""Ring members that meet another cluster, or one of its workers."""

import shutil
from pathlib import Path
from typing import Any

from twisted.internet.task import deferLater
from twisted.logger import LogLevel, capturedLogs

from examples.counters.store import Store
from tests.client.mring.recording_storage import Storage
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.nodes import form
from uring.client import Client
from uring.client.ring import RingMember


@slow
class ReplacedClusterTests(ProcessTestCase):
    async def replace_cluster(self, hold: bool) -> tuple[RingMember, Client]:
        """Start a member, then replace its cluster.  Also return a client of the new cluster."""
        cluster = await self.formed(1)
        (server,) = cluster.servers
        client = await self.client_of_new_ring(server.address, hold)
        vnodes: Any = Storage()
        member = RingMember(client, "a", "127.0.0.1", 0, "instance", vnodes)
        self.addCleanup(deferLater, self.reactor, 0.3)  # for the member's last pause to end
        self.addCleanup(member.stop)
        await member.start()
        await server.die()
        shutil.rmtree(server.data_dir)
        await form(cluster)
        return member, await self.client_of_new_ring(server.address, hold)

    async def client_of_new_ring(self, address: str, hold: bool) -> Client:
        client = Client(address, reactor=self.reactor)
        self.addCleanup(client.close)
        await client.set_ring_size(8, hold)
        return client

    async def test_member_with_hold_stops_and_says_why(self) -> None:
        with capturedLogs() as events:
            member, client = await self.replace_cluster(hold=True)

            def errors() -> list[str]:
                own = [each for each in events if each.get("log_namespace") == "uring.ring"]
                return [each["log_format"] for each in own if each["log_level"] is LogLevel.error]

            await self.until(errors)
        (error,) = errors()
        self.assertIn("restarting this worker can overwrite", error)
        self.assertFalse(member.serves(0))
        self.assertEqual((await client.ring_handoffs())["nodes"], [])

    async def test_member_without_hold_joins_the_new_ring(self) -> None:
        member, client = await self.replace_cluster(hold=False)
        await self.until(client.ring_nodes)
        await self.until(lambda: member.serves(0))


@slow
class TwoClustersTests(ProcessTestCase):
    async def member(self, address: str, name: str, host: str = "127.0.0.1") -> Any:
        client = Client(address, reactor=self.reactor)
        self.addCleanup(client.close)
        await client.set_ring_size(2)
        store = Store(Path(self.mktemp()))
        self.addCleanup(store.close)
        member = RingMember(client, name, host, 0, store.instance, store)
        self.addCleanup(deferLater, self.reactor, 0.5)  # for the member's last pauses to end
        self.addCleanup(member.stop)
        await member.start()
        return member

    async def test_handoff_from_another_cluster_is_refused_while_the_same_one_is_due(self) -> None:
        own = (await self.formed(1)).servers[0].address
        self.directory /= "other"
        self.directory.mkdir()
        other = (await self.formed(1)).servers[0].address
        (await self.member(own, "a")).stop()
        receiver = await self.member(own, "b")
        stranger = await self.member(other, "a")
        address = f"127.0.0.1:{receiver.port}"
        await stranger._ask("Join", node="b", instance="b", address=address, ttl=600)
        await self.until(lambda: stranger._backoffs or stranger.owners[1] == "b")
        self.assertIn("a worker of another cluster", "".join(stranger._obstacles()))
