"""The scripts' library and examples/treq_cluster.py control real nodes with treq."""

import os
import sys
from unittest.mock import patch

from treq.client import HTTPClient
from twisted.internet.utils import getProcessOutputAndValue

from contrib import ROOT, RaftClient
from contrib.blocking_cluster import BlockingCluster
from contrib.certificates import Authority
from contrib.cluster_status import ClusterStatus
from tests.end_to_end.base import ProcessTestCase, free_ports
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.errors import OutcomeUnknown, UringError
from uring.utils.runtime.errors import TlsFailed, Unreachable, WrongCertificate

WITHOUT_URING = f"""
import runpy, sys
sys.modules["uring"] = None
runpy.run_path({str(ROOT / "examples/treq_cluster.py")!r}, run_name="__main__")
"""


@slow
class LibraryTests(ProcessTestCase):
    def setUp(self):
        super().setUp()
        self.sent = []
        original = HTTPClient.request

        def request(client, method, url, **options):
            path = url.decode().split("/", 3)[3].partition("?")[0]
            self.sent.append(f"{method} /{path}")
            return original(client, method, url, **options)

        self.patch(HTTPClient, "request", request)

    def client(self, port, host="127.0.0.1", timeout=WAIT_SECONDS, **variables):
        with patch.dict(os.environ, {name: str(value) for name, value in variables.items()}):
            self.clients.append(RaftClient(port, host=host, timeout=timeout))
        return self.clients[-1]

    async def test_rest_calls_go_through_treq(self):
        cluster = await self.formed(2)
        self.assertEqual(set(self.sent), {"GET /status", "POST /node/2"})
        self.sent.clear()
        client = cluster.clients[0]
        await client.put("a", "1")
        await client.cas("a", "1", "2")
        self.assertEqual(await client.get("a"), "2")
        self.assertEqual((await client.kv_get("a")).data, "2")  # uses the WebSocket
        self.assertEqual(await client.delete("a"), "2")
        cluster_status = ClusterStatus(self.reactor, cluster)
        self.addCleanup(cluster_status.close)
        await cluster_status.clients[1].status()
        expected = ["POST /kv/a", "POST /kv/a/cas", "GET /kv/a", "DELETE /kv/a", "GET /status"]
        self.assertEqual(self.sent, expected)

    def test_a_blocking_cluster_uses_treq_without_the_global_reactor(self):
        with BlockingCluster(self.directory, free_ports(2)):
            self.assertIn("POST /node/2", self.sent)

    async def test_errors_say_whether_a_write_may_have_been_applied(self):
        (server,) = (await self.formed(1)).servers
        client = self.client(server.port, timeout=1)
        server.signal("STOP")
        with self.assertRaises(OutcomeUnknown):
            await client.put("a", "1")
        await server.die()
        with self.assertRaises(Unreachable):
            await client.put("a", "1")

    async def test_certificates_come_from_the_environment(self):
        root = Authority.create(self.directory)
        intermediate = root.intermediate("intermediate")
        trusted = self.directory / "intermediate.pem"
        trusted.write_bytes(intermediate.chain)
        node = intermediate.issue("node", "127.0.0.1")
        own = intermediate.issue("client", "client")
        (port,) = free_ports(1)
        files = f"certKey={node}:privateKey={node.with_suffix('.key')}"
        listener = f"--http=ssl:{port}:interface=127.0.0.1:{files}"
        server = self.server(
            1, *free_ports(1), [], [listener, f"--client-ca={root.path}", "--insecure", "-b"]
        )
        server.start()
        identity = {"URING_CERT": own, "URING_KEY": own.with_suffix(".key")}
        client = self.client(port, "https://127.0.0.1", URING_CA=trusted, **identity)
        self.assertEqual((await client.wait_until_up())["id"], 1)
        self.assertIn("GET /status", self.sent)
        with self.assertRaises(TlsFailed):
            await self.client(port, "https://127.0.0.1", **identity).status()
        with self.assertRaises(WrongCertificate):
            await self.client(port, "https://localhost", URING_CA=trusted, **identity).status()

    async def test_the_token_comes_from_the_environment(self):
        cluster = await self.formed(1)
        (server,) = cluster.servers
        created = await cluster.clients[0].rest.add_token("admin")
        await self.client(server.port, URING_TOKEN=created["token"]).put("a", "1")
        with self.assertRaises(UringError) as caught:
            await self.client(server.port).get("a")
        self.assertEqual(caught.exception.status, 401)


@slow
class ExampleTests(ProcessTestCase):
    async def run_example(self, servers, timeout=WAIT_SECONDS):
        words = ["-c", WITHOUT_URING, f"--timeout={timeout}", *(it.address for it in servers)]
        out, err, code = await getProcessOutputAndValue(sys.executable, words, os.environ)
        return code, (out + err).decode()

    async def assert_fails(self, servers, advice, timeout=WAIT_SECONDS):
        code, output = await self.run_example(servers, timeout)
        self.assertEqual(code, 1, output)
        self.assertIn(advice, output)
        self.assertNotIn("Traceback", output)

    async def test_it_forms_a_cluster_of_starting_nodes_and_can_run_again(self):
        cluster = self.cluster(3)
        for server in cluster.servers:
            server.start()
        code, output = await self.run_example(cluster.servers[::-1])
        self.assertEqual(code, 0, output)
        client = cluster.clients[0]
        members = (await client.status())["members"]
        self.assertEqual([each["voter"] for each in members], [True, True, True])
        ring = (await client.mring_get_nodes()).data
        self.assertEqual(sorted(len(each["vnodes"]) for each in ring), [2, 3, 3])
        self.assertEqual(await self.run_example(cluster.servers[::-1]), (0, output))

    async def test_it_reports_a_missing_node_and_a_missing_leader(self):
        cluster = self.cluster(2)
        servers = cluster.servers[1:]
        await self.assert_fails(servers, "is the node running?", timeout=0)
        servers[0].start()
        await cluster.clients[1].wait_until_up()
        await self.assert_fails(servers, "start one of them with --bootstrap", timeout=0)

    async def test_it_reports_two_clusters_and_another_ring_size(self):
        cluster = self.cluster(2)
        for server in cluster.servers:
            server.bootstrap = True
            server.peers = []
        await cluster.start()
        for client in cluster.clients:
            await self.leader(client)
        await self.assert_fails(cluster.servers, "different clusters")
        await cluster.clients[0].mring_set_size(64)
        await self.assert_fails(cluster.servers[:1], "another size")
