"""A router whose cluster is unreachable, or is etcd."""

from contrib.cluster import free_ports
from tests.integrations.asgi.support import RouterTestCase, a_moment, change_options, eventually
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.servers import HOST
from tests.support.tcp_proxy import TcpProxy
from uring.client.asyncio import Client
from uring.errors import Unavailable


class OutageTests(RouterTestCase):
    def behind_proxy(self):
        """Let the workers reach the node through the proxy that this returns."""
        proxy = self.enterContext(TcpProxy(int(self.endpoint.rpartition(":")[2])))
        self.endpoint = f"{HOST}:{proxy.port}"
        return proxy

    async def test_without_a_cluster_only_requests_with_a_key_fail(self):
        client = Client(f"{HOST}:{free_ports(1)[0]}")
        worker = await self.serve(self.router(self.application("a"), client=client, timeout=0.1))
        self.assertEqual((await worker.request("/health")).text, "a")
        await worker.open_socket("/feed")
        self.assertNotExecuted(await worker.request("/rooms/k"))
        with self.assertRaises(Unavailable):
            await worker.app.claim("k")
        self.assertEqual((await worker.shut_down()).sent[1]["type"], "lifespan.shutdown.complete")

    @slow
    async def test_a_worker_joins_once_its_cluster_is_reachable(self):
        with self.behind_proxy().down():
            worker = await self.serve(self.router(self.application("a")))
            request = worker.request("/rooms/k")
            await a_moment()
        self.assertEqual((await request).text, "a")

    @slow
    async def test_known_keys_and_new_connections_need_no_cluster(self):
        proxy = self.behind_proxy()
        owner, entry = await self.pair(ttl=600)
        await entry.request("/rooms/k")
        with proxy.down():
            sockets = [await entry.open_socket("/rooms/k") for _ in range(3)]
            requests = [each.request("/rooms/k") for each in (owner, entry) * 5]
            self.assertEqual({(await each).text for each in requests}, {"a"})
        self.assertFalse(any(each.task.done() for each in sockets))
        self.assertEqual(self.events, ["start k"])

    @slow
    async def test_a_new_key_gets_503_during_an_outage_and_works_afterwards(self):
        proxy = self.behind_proxy()
        worker = await self.worker(timeout=1, ttl=600)
        with proxy.down():
            self.assertNotExecuted(await worker.request("/rooms/new"), "cluster")
            self.assertEqual(self.calls, [])

        async def is_served():
            return (await worker.request("/rooms/new")).status == 200

        await eventually(is_served)

    @slow
    async def test_a_long_outage_is_blamed_on_the_cluster_and_not_on_the_owner(self):
        proxy = self.behind_proxy()
        owner = await self.worker("a", ttl=3)
        await owner.app.claim("k")
        entry = await self.worker("b", ttl=4)
        await entry.request("/rooms/k")
        change_options(entry, timeout=0.2)
        with proxy.down():
            await eventually(lambda: "end k" in self.events)
            self.assertNotExecuted(await entry.request("/rooms/k"), "the cluster does not respond")

    @slow
    async def test_a_worker_that_is_cut_off_for_ttl_ends_its_keys(self):
        proxy = self.behind_proxy()
        worker = await self.worker(ttl=3)
        socket = await worker.open_socket("/rooms/k")
        with proxy.down():
            self.assertEqual((await socket).sent[-1]["code"], 1012)
            await eventually(lambda: "end k" in self.events)
            self.assertEqual((await worker.request("/health")).status, 200)


@slow
class EtcdTests(RouterTestCase):
    def setUp(self):
        super().setUp()
        self.endpoint = f"etcd://{shared_etcd().endpoint}"

    async def test_a_key_is_forwarded_and_moves_on_etcd(self):
        owner, entry = await self.pair()
        self.assertEqual((await entry.request("/rooms/k")).text, "a")
        await owner.shut_down()
        self.assertEqual((await entry.request("/rooms/k")).text, "b")
        self.assertEqual(self.events, ["start k", "end k", "start k"])
