"""A node that has reached a limit of connections says so, and still answers its probes."""

from twisted.internet.endpoints import TCP4ServerEndpoint
from twisted.logger import capturedLogs, formatEvent

from tests.support.http import SiteTestCase, complete, parse
from tests.support.waiting import until
from uring.raft_node.peers.limits import PeerLimits
from uring.request_handlers.client_limits import Limits
from uring.server.api.http.refused_connections import CONNECTIONS_MAX
from uring.server.shared_port import PeerOrHttpFactory


class LimitTests(SiteTestCase):
    limits = Limits(connections=2)
    per_address = 100
    option = "--max-connections"

    async def setUp(self):
        await super().setUp()
        limits = PeerLimits(clients_per_address=self.per_address)
        factory = PeerOrHttpFactory(
            None, self.site, self.clock, limits=limits, overflow=self.site.overflow
        )
        port = await TCP4ServerEndpoint(self.reactor, 0, interface="127.0.0.1").listen(factory)
        self.addCleanup(port.stopListening)
        self.number = port.getHost().port
        self.served = [(await self.ask(b"/version"))[0] for _ in range(2)]

    async def ask(self, path):
        client = await self.connect()
        client.write(b"GET %b HTTP/1.1\r\nHost: localhost\r\n\r\n" % path)
        return client, parse(await client.until(complete))

    async def test_excess_connections_get_503_and_one_log_line(self):
        with capturedLogs() as events:
            for path in (b"/kv/k", b"/uring", b"/status"):
                client, response = await self.ask(path)
                self.assertEqual(response.code, 503)
                self.assertIn(self.option.encode(), response.body)
                await client.until_closed()
        self.assertEqual(sum(self.option in formatEvent(each) for each in events), 1)

    async def test_probe_after_many_that_hang(self):
        hanging = [await self.connect() for _ in range(CONNECTIONS_MAX + 1)]
        for each in hanging:
            each.write(b"GET /")
        await until(lambda: any(each.closed for each in hanging))  # select reads in any order
        client, response = await self.ask(b"/livez")
        self.assertEqual(response.code, 200)
        await client.until_closed()
        self.assertTrue(all(each.transport.connected for each in self.served))


class AddressLimitTests(LimitTests):
    limits = Limits()
    per_address = 2
    option = "peer_clients_per_address"
