"""Silent nodes are left, and slow ones are not.  The connections are in memory."""

from twisted.internet.defer import Deferred

from tests.client.transport.memory_network import LivenessTestCase
from uring.errors import OutcomeUnknown


class SilenceTests(LivenessTestCase):
    def test_everything_moves(self):
        """A write finds the silence, also in the read of its stamp, and takes the watch along."""
        for idle in (0.0, 2.5):
            self.setUp()
            client = self.connected()
            self.watch(client)
            self.wait(idle)
            self.a.is_stopped = self.b.is_stopped = True
            self.within(1.9, client.put("k", "v"))
            self.assertEqual(client.address, "c:1")
            self.assertIn("Watch", self.c.commands)
            self.assertFalse(any(each.is_open for each in self.a.sockets + self.b.sockets))

    def test_quiet_watch(self):
        """A watch is pinged every few seconds, and moves when its node is silent."""
        self.watch(self.client())
        self.wait(35)
        self.assertIn(self.a.pings, range(9, 12))
        self.assertEqual(self.b.sockets, [])
        self.a.is_stopped = True
        self.wait(4.9)
        self.assertIn("Watch", self.b.commands)

    def test_a_watch_uses_server_sent_events_if_a_proxy_drops_the_subprotocol(self):
        self.a.subprotocol = "none"
        watch = self.client("a:1").watch()
        watch.start()
        self.wait(0.5)
        self.assertEqual(self.a.commands, ["GET /watch"])
        self.within(1, watch.close())

    def test_idle(self):
        """Nothing is pinged if nobody waits."""
        self.connected()
        self.wait(30)
        self.assertEqual((self.a.pings, self.clock.getDelayedCalls()), (0, []))

    def test_only_node(self):
        """A silent connection is replaced by one to the same node."""
        client = self.connected("a:1")
        self.watch(client)
        self.a.sockets[0].is_silent = True
        self.within(1.5, client.put("k", "v"))
        self.assertEqual(self.a.commands.count("Watch"), 2)

    def test_balancer(self):
        """The only address gives the new connection to a silent node as well."""
        client = self.connected("a:1")
        self.a.sockets[0].is_silent, self.a.silent_from_start = True, 1
        self.within(2, client.put("k", "v"))
        self.assertEqual([each.is_open for each in self.a.sockets], [False, False, True])

    def test_lease_behind_a_balancer(self):
        lease = self.lease(self.connected("a:1"), 10.0)
        self.a.sockets[0].is_silent, self.a.silent_from_start = True, 3
        self.wait(12)
        self.assertFalse(lease.is_lost)

    def test_no_other_node(self):
        """A watch knows that it misses changes, and continues when the node is back."""
        watch = self.watch(self.client("a:1"))
        self.a.is_stopped = True
        self.wait(4.9)
        self.assertFalse(watch.is_connected)
        self.a.is_stopped = False
        self.wait(0.5)
        self.assertTrue(watch.is_connected)

    def test_callers_that_give_up(self):
        """The silence is also found if each caller gives up before a ping is due."""
        client = self.connected()
        self.a.is_stopped = True
        for _ in range(15):
            getting = Deferred.fromCoroutine(client.get("k")).addErrback(lambda _: None)
            self.wait(0.1)
            getting.cancel()
        self.assertEqual(client.address, "b:1")

    def test_write_that_cannot_be_repeated(self):
        """It keeps waiting for its node, while other calls move."""
        for is_back in (True, False):
            self.setUp()
            client = self.connected(retry=False)
            self.a.is_stopped = True
            putting = Deferred.fromCoroutine(client.put("k", "v"))
            self.within(4, client.get("k"))
            self.assertNoResult(putting)
            self.a.is_stopped = not is_back
            self.wait(3)
            self.successResultOf(putting) if is_back else self.failureResultOf(
                putting, OutcomeUnknown
            )
            self.assertNotIn("Put", self.b.commands)

    def test_late_renewal(self):
        """The renewal of the shortest lease does not wait for the ping."""
        client = self.connected()
        self.a.is_stopped = self.b.is_stopped = True
        self.within(0.3, client._context.lease_calls(1.0).keep_alive(5))

    def test_renewal_that_nodes_keep(self):
        """Nodes that answer pings, but are cut off from the others, do not cost a short lease."""
        lease = self.lease(self.connected(), 2.0)
        self.a.commit_seconds = self.b.commit_seconds = 100
        self.wait(6)
        self.assertFalse(lease.is_lost)

    def test_rest(self):
        """Behind proxies without WebSockets, a further request takes the place of the ping."""
        for node in self.nodes:
            node.subprotocol = None
        client = self.connected()
        self.a.is_stopped = self.b.is_stopped = True
        self.within(1.9, client.put("k", "v"))
        self.assertEqual(client.address, "c:1")

    def test_forgotten_http_connection(self):
        """A read is sent again if a connection that was kept is silent, but its node is not."""
        client = self.client("a:1")
        self.within(0.1, client.status())
        self.a.sockets[0].is_silent = True
        self.within(1.7, client.status())


class SlownessTests(LivenessTestCase):
    def assert_stayed(self, client, puts=2):
        self.assertEqual((client._context.transport.moves, self.b.commands), (0, []))
        self.assertEqual(self.a.commands.count("Put") + self.a.commands.count("POST"), puts)

    def test_a_slow_commit_causes_no_failover(self):
        for subprotocol in ("uring.3", None):
            self.setUp()
            self.a.subprotocol = subprotocol
            client = self.connected()
            self.a.commit_seconds = 4.5
            self.within(5, client.put("k", "v"))
            self.assert_stayed(client)

    def test_slow_renewals(self):
        """A lease is kept although each renewal takes more than a third of its TTL."""
        client = self.connected()
        lease = self.lease(client, 2.0)
        for node in self.nodes:
            node.commit_seconds = 0.7
        self.wait(10)
        self.assertEqual((lease.is_lost, client._context.transport.moves), (False, 0))

    def test_upload(self):
        """A node that sends pongs while it reads a large message is not left."""
        client = self.connected()
        self.a.bytes_a_tick = 2500
        self.within(5, client.put("k", "v" * 200_000))
        self.assert_stayed(client)

    def test_renewal_behind_an_upload(self):
        client = self.connected("a:1")
        self.a.bytes_a_tick = 2500
        putting = Deferred.fromCoroutine(client.put("k", "v" * 200_000))
        self.within(0.5, client._context.lease_calls(2.0).keep_alive(5))
        self.within(5, putting)
        self.assert_stayed(client)
        self.assertEqual([each.is_open for each in self.a.sockets], [True, False])

    def test_renewal_while_connecting(self):
        """The upload gets the new connection first."""
        client = self.connected()
        self.b.bytes_a_tick = 2500
        client._context.transport.move_on()
        Deferred.fromCoroutine(client.put("k", "v" * 200_000))
        self.within(0.5, client._context.lease_calls(2.0).keep_alive(5))

    def test_own_pause(self):
        """After a pause, the timers may run before the answer is read."""
        for before in (0.1, 0.5):
            self.setUp()
            client = self.connected()
            self.a.is_stopped = True
            putting = Deferred.fromCoroutine(client.put("k", "v"))
            self.wait(before)
            self.a.is_stopped = False
            self.clock.advance(8)
            self.within(0.1, putting)
            self.assert_stayed(client)

    def test_busy_only_node(self):
        """The connection stays if its node answers before a new one is open."""
        client = self.connected("a:1")
        for _ in range(3):
            self.a.is_stopped = True
            putting = Deferred.fromCoroutine(client.put("k", "v"))
            self.wait(3)
            self.a.is_stopped = False
            self.within(0.2, putting)
        self.assert_stayed(client, puts=4)


class ConnectingTests(LivenessTestCase):
    def test_first_ones_hang(self):
        """Lookups and handshakes that hang cost a quarter of a second each, also for REST."""
        for endpoints in ("a:1,b:1,c:1", "hung:1,a:1,c:1", "all:1"):
            for call in (lambda it: it.put("k", "v"), lambda it: it.status()):
                self.setUp()
                self.a.is_stopped = self.b.is_stopped = True
                self.within(0.75, call(self.client(endpoints)))
                self.assertFalse(any(each.is_open for each in self.a.sockets + self.b.sockets))

    def test_first_is_slow(self):
        """It is not given up because the others refuse, even if they may be asked only once."""
        self.a.is_stopped = self.b.has_no_leader = self.c.has_no_leader = True
        putting = Deferred.fromCoroutine(self.client(retry=False).put("k", "v"))
        self.wait(2)
        self.a.is_stopped = False
        self.within(0.2, putting)

    def test_outage_that_loses_handshakes(self):
        """Connections from the time of an outage stay silent.  Few of them are open at once."""
        for endpoints in ("a:1", "a:1,b:1,c:1"):
            for outage in (0.7, 4, 9, 20):
                self.setUp()
                for node in self.nodes:
                    node.silent_from_start = 100
                putting = Deferred.fromCoroutine(self.client(endpoints, timeout=60).put("k", "v"))
                self.wait(outage)
                self.assertLessEqual(sum(each.is_open for each in self.a.sockets), 2)
                self.assertLessEqual(len(self.a.sockets), 3 + outage / 2)
                for node in self.nodes:
                    node.silent_from_start = 0
                self.within(2.3, putting)

    def test_election(self):
        """While the former leader hangs, the others are asked until they have a new one."""
        self.a.is_stopped = self.b.has_no_leader = self.c.has_no_leader = True
        putting = Deferred.fromCoroutine(self.client().put("k", "v"))
        self.wait(2)
        self.b.has_no_leader = False
        self.within(0.5, putting)
