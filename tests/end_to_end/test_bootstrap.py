"""Nodes that are started with --bootstrap where there may be a cluster already."""

import socket
from typing import Any

import treq
from twisted.internet.defer import DeferredList

from contrib import RaftClient, UringServer
from contrib.certificates import Authority
from contrib.cluster import free_ports, wipe
from tests.end_to_end.base import ProcessTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS


class BootstrapTests(ProcessTestCase):
    """Real processes: what they say, and how they end."""

    async def get(self, server: UringServer, path: str) -> tuple[int, str]:
        response = await treq.get(
            f"http://{server.address}{path}", timeout=WAIT_SECONDS, persistent=False
        )
        return response.code, await response.text()

    @slow
    async def test_founder_that_lost_its_disk(self) -> None:
        """It founds no second cluster: it ends with one line, which says what to do."""
        cluster = await self.formed(2)
        founder = cluster.servers[0]
        await founder.stop()
        wipe(founder)
        founder.start()
        self.assertEqual(await founder.ended(), 1)
        lines = [line for line in founder.output().splitlines() if "will not create" in line]
        self.assertEqual(len(lines), 1)
        self.assertIn("without --bootstrap", lines[0])

    @slow
    async def test_peer_that_does_not_answer(self) -> None:
        """The node waits, serves its health meanwhile, and founds a cluster once it may."""
        silent = socket.create_server(("127.0.0.1", 0))
        self.addCleanup(silent.close)
        where = f"127.0.0.1:{silent.getsockname()[1]}"
        port, other = free_ports(2)
        server = self.server(1, port, [where, f"127.0.0.1:{other}"], bootstrap=True)
        server.start()
        client = RaftClient(port, node_id=1, reactor=self.reactor)
        self.clients.append(client)
        await client.wait_until_up()

        async def waits() -> Any:
            return [each for each in (await client.status())["faults"] if where in each]

        (reason,) = await self.until(waits)
        self.assertNotIn(str(other), reason)
        code, text = await self.get(server, "/readyz")
        self.assertEqual((code, reason in text), (503, True))
        self.assertEqual((await self.get(server, "/livez"))[0], 200)
        silent.close()
        self.assertEqual(await self.leader(client), 1)
        self.assertEqual((await client.status())["faults"], [])

    @slow
    async def test_two_founders(self) -> None:
        """Of two nodes with --bootstrap one founds a cluster, and the other ends.

        They share a secret and show certificates: that must not keep them from asking.
        """
        authority = Authority.create(self.directory / "pki")
        secret = self.directory / "secret"
        secret.write_text("correct horse battery staple")
        secret.chmod(0o600)
        ports = free_ports(2)
        servers = []
        for node_id, port, other in ((1, *ports), (2, *reversed(ports))):
            path = authority.issue(f"node-{node_id}", f"node-{node_id}.uring")
            files = ("--peer-ca", authority.path, "--peer-cert", path)
            words = (*files, "--peer-key", path.with_suffix(".key"), "--peer-secret-file", secret)
            peers = [f"127.0.0.1:{other}"]
            options = [str(word) for word in words]
            servers.append(self.server(node_id, port, peers, bootstrap=True, options=options))
        for server in servers:
            server.start()
        endings = [server.ended() for server in servers]
        code, place = await DeferredList(endings, fireOnOneCallback=True)
        self.assertEqual(code, 1)
        self.assertIn(f"node {place + 1} will not create", servers[place].output())
        founder = 1 - place
        client = RaftClient(ports[founder], node_id=founder + 1, reactor=self.reactor)
        self.clients.append(client)
        self.assertEqual(await self.leader(client), founder + 1)
        self.assertTrue(servers[founder].running)
