"""Handshakes that arrive out of order, and peers that must not be believed."""

from twisted.internet import error
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.peers.base import MeshHarness, hello
from tests.raft_node.peers.greetings import NONCE, SECRET, frame
from uring.raft_node.peers.hello import HelloRefused, Proof
from uring.raft_node.raft.messages import Heartbeat


class OrderTests(SynchronousTestCase):
    def assert_closed(self, secret, greetings, reason):
        harness = MeshHarness(1, secret)
        wire = harness.accept()
        for greeting in greetings:
            wire.link.dataReceived(frame(greeting))
        self.assertTrue(wire.closed)
        self.assertEqual(harness.news, [])
        self.assertEqual([each["reason"] for each in harness.mesh.problems()], [reason])

    def test_a_proof_before_the_hello_closes_the_connection(self):
        self.assert_closed(SECRET, [Proof(bytes(32))], "a proof before a hello")

    def test_a_hello_instead_of_the_proof_closes_the_connection(self):
        self.assert_closed(SECRET, [hello(2, nonce=NONCE)] * 2, "no proof after the hellos")

    def test_a_hello_instead_of_the_confirmation_closes_the_connection(self):
        self.assert_closed(None, [hello(2), hello(3)], "a second hello")


class RefusalTests(SynchronousTestCase):
    """A refused connection stays open until the refusal is written, so more data can arrive."""

    def assert_refused_for_good(self, *segments):
        harness = MeshHarness()
        wire = harness.accept()
        wire.transport.loseConnection = lambda: None
        for segment in segments:
            wire.link.dataReceived(segment)
        self.assertEqual([type(each) for each in wire.hellos()], [HelloRefused])
        self.assertEqual(harness.checked, [])

    def test_a_second_hello_in_the_same_segment_is_ignored(self):
        self.assert_refused_for_good(frame(hello(2, version=9)) + frame(hello(2)))

    def test_a_second_hello_in_a_later_segment_is_ignored(self):
        self.assert_refused_for_good(frame(hello(2, version=9)), frame(hello(2)))


class MeshTests(SynchronousTestCase):
    def setUp(self):
        self.harness = MeshHarness()
        self.mesh = self.harness.mesh

    def test_a_stopped_mesh_accepts_and_dials_nobody(self):
        self.successResultOf(self.mesh.stop())
        self.mesh.set_members({2: "10.0.0.2:1"})
        self.assertIsNone(self.mesh.factory.buildProtocol(None))
        self.assertEqual(self.harness.attempts, [])

    def test_stopping_finishes_when_the_last_connection_has_closed(self):
        wire = self.harness.accept().greet(hello(2))
        # A real transport reports the loss of its connection in a later reactor iteration.
        wire.transport.abortConnection = lambda: None
        stopping = self.mesh.stop()
        self.assertNoResult(stopping)
        self.assertFalse(self.mesh.send(2, [Heartbeat(to=2, from_=1, term=1)]))
        wire.transport.loseConnection()
        self.successResultOf(stopping)

    def test_renewing_all_connections_closes_one_that_has_sent_no_hello(self):
        silent = self.harness.accept()
        spared = self.harness.accept().greet(hello(2))
        self.mesh.renew_all(but=2)
        self.assertEqual((silent.closed, spared.closed), (True, False))

    def test_refusing_a_replaced_member_does_not_count_as_being_replaced(self):
        replaced = []
        self.mesh.on_replaced = lambda: replaced.append(True)
        self.harness.refusal = HelloRefused("instance", "another data directory")
        self.mesh.add_seed("10.0.0.2:1")
        self.assertTrue(self.harness.succeed().greet(hello(2)).closed)
        self.assertEqual(replaced, [])

    def test_a_refusal_for_another_reason_does_not_count_as_being_replaced(self):
        replaced = []
        self.mesh.on_replaced = lambda: replaced.append(True)
        self.mesh.add_seed("10.0.0.2:1")
        self.harness.succeed().greet(HelloRefused("cluster", "another cluster"))
        self.assertEqual(replaced, [])

    def test_an_address_that_falsely_claims_to_be_this_node_is_dialled_again(self):
        # While any peer is connected, an address that leads to this node is never dialled again.
        self.harness.accept().greet(hello(3))
        self.mesh.add_seed("10.0.0.2:1")
        self.harness.succeed().greet(HelloRefused("self", "this is the node itself"))
        self.harness.clock.pump([1] * 5)
        self.assertEqual([each[0] for each in self.harness.attempts], ["10.0.0.2:1"] * 2)

    def test_only_a_disconnected_member_is_reported_when_its_port_refuses(self):
        """The report starts an early election, so it must not name a member that is running."""
        refused = []
        self.mesh.on_refused = refused.append
        self.mesh.set_members({2: "10.0.0.2:1", 3: "10.0.0.3:1", 4: "10.0.0.4:1"})
        self.harness.accept().greet(hello(2))
        for _, _, _, attempt in self.harness.attempts[:2]:
            attempt.errback(error.ConnectionRefusedError())
        self.assertEqual(refused, [3])
