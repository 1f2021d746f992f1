"""The connections of a node with all others."""

from itertools import pairwise
from typing import NoReturn

from twisted.internet.address import IPv4Address
from twisted.internet.error import ConnectionDone
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.peers.base import LIMIT, MeshHarness, hello
from uring.raft_node.peers.hello import HelloRefused, encode_hello
from uring.raft_node.peers.mesh import SWEEP_SECONDS
from uring.raft_node.peers.reconnect import RETRY_SECONDS_MAX, RETRY_SECONDS_MIN
from uring.raft_node.raft.messages import Heartbeat
from uring.utils.runtime.frames import encode_frame

ANSWER = Heartbeat(to=2, from_=1, term=3)
BEAT = Heartbeat(to=1, from_=2, term=3)


class MeshTests(SynchronousTestCase):
    """Members, seeds and strangers."""

    def setUp(self) -> None:
        self.harness = MeshHarness()
        self.mesh = self.harness.mesh

    def addresses(self) -> list[str]:
        return [address for address, _, _, _ in self.harness.attempts]

    def test_members_and_seeds_are_dialled(self) -> None:
        """Every other member and every seed is dialled, each address once."""
        self.mesh.add_seed("10.0.0.2:1")
        self.mesh.set_members({1: "10.0.0.1:1", 2: "10.0.0.2:1", 3: "10.0.0.3:1"})
        self.assertEqual(self.addresses(), ["10.0.0.2:1", "10.0.0.3:1"])

    def test_dialling_goes_on_for_ever(self) -> None:
        """Failed attempts are repeated after growing, bounded pauses."""
        self.mesh.add_seed("10.0.0.2:1")
        for _ in range(30):
            self.harness.fail()
            count = len(self.harness.attempts)
            while len(self.harness.attempts) == count:
                self.harness.clock.advance(0.01)
        times = [when for _, when, _, _ in self.harness.attempts]
        pauses = [later - sooner for sooner, later in pairwise(times)]
        self.assertEqual(len(pauses), 30)
        self.assertLess(pauses[0], 0.2)
        self.assertEqual(sorted(pauses[:5]), pauses[:5])
        self.assertLessEqual(max(pauses), RETRY_SECONDS_MAX)

    def test_lost_connection_is_dialled_again_soon(self) -> None:
        """A lost connection is dialled again after a short pause."""
        self.mesh.add_seed("10.0.0.2:1")
        wire = self.harness.succeed().greet(hello(2))
        wire.transport.loseConnection()
        self.assertEqual(self.harness.news[-1], ("down", 2))
        self.harness.clock.advance(RETRY_SECONDS_MIN)
        self.assertEqual(len(self.harness.attempts), 2)

    def test_removed_member_is_not_dialled(self) -> None:
        """A removed member is disconnected and not dialled again."""
        self.mesh.set_members({2: "10.0.0.2:1"})
        wire = self.harness.succeed().greet(hello(2))
        self.mesh.set_members({})
        self.assertTrue(wire.closed)
        self.harness.clock.pump([1] * 10)
        self.assertEqual(len(self.harness.attempts), 1)

    def test_accepted_connection_serves_until_dialling_works(self) -> None:
        """The accepted connection is used while a node cannot be dialled."""
        self.mesh.set_members({2: "10.0.0.2:1"})
        accepted = self.harness.accept().greet(hello(2))
        self.mesh.send(2, [ANSWER])
        self.assertEqual(len(accepted.frames()), 2)
        dialled = self.harness.succeed().greet(hello(2))
        self.mesh.send(2, [ANSWER])
        self.assertEqual((len(accepted.frames()), len(dialled.frames())), (2, 3))
        dialled.transport.loseConnection()
        self.mesh.send(2, [ANSWER])
        self.assertEqual(len(accepted.frames()), 3)
        self.assertEqual([each for each in self.harness.news if each[0] != "hello"], [("up", 2)])

    def test_newer_accepted_connection_replaces_the_older(self) -> None:
        """A new connection of the same node replaces the previous one."""
        old = self.harness.accept().greet(hello(2))
        new = self.harness.accept().greet(hello(2))
        self.assertTrue(old.closed)
        self.assertFalse(new.closed)
        self.assertEqual(self.mesh.connected(), {2})
        self.assertNotIn(("down", 2), self.harness.news)

    def test_two_addresses_of_one_node(self) -> None:
        """A node that is connected is not dialled at another address, until it is disconnected."""
        self.mesh.set_members({2: "10.0.0.2:1"})
        self.mesh.add_seed("node2:1")
        first, second = (self.harness.succeed(number).greet(hello(2)) for number in (0, 1))
        first.transport.loseConnection()  # node 2 closes the older connection
        self.harness.clock.pump([1] * 10)
        self.assertEqual(len(self.harness.attempts), 2)
        second.transport.loseConnection()
        self.harness.clock.advance(RETRY_SECONDS_MIN)
        self.assertEqual(self.addresses()[2:], ["10.0.0.2:1", "node2:1"])

    def test_name_that_leads_to_another_member(self) -> None:
        """It is dialled until its own node answers, and the other node's connection stays."""
        self.mesh.set_members({2: "db2:1", 3: "db3:1"})
        right = self.harness.succeed(1).greet(hello(3))
        wrong = self.harness.succeed(0).greet(hello(3))
        self.assertEqual((wrong.closed, len(wrong.frames()), right.closed), (True, 1, False))
        self.assertIn("leads to node 3", self.mesh.problems()[0]["reason"])
        self.harness.clock.advance(RETRY_SECONDS_MIN)
        self.harness.succeed().greet(hello(2))
        self.assertEqual((self.addresses()[2:], self.mesh.connected()), (["db2:1"], {2, 3}))

    def test_name_of_another_node_that_leads_here(self) -> None:
        """That says nothing about the other node, whose disk may have a cluster."""
        answers: list[object] = []
        self.mesh.on_answer = lambda address, answer: answers.append(answer)
        self.mesh.add_seed("db2:1", 2)
        self.harness.succeed().greet(HelloRefused("self", "this is the node itself"))
        self.harness.clock.advance(RETRY_SECONDS_MIN)
        self.assertEqual((self.addresses(), answers), (["db2:1"] * 2, []))

    def test_two_data_directories_under_one_id(self) -> None:
        """A node with another data directory replaces the previous one."""
        self.mesh.set_members({2: "10.0.0.2:1"})
        old = self.harness.succeed().greet(hello(2))
        new = self.harness.accept().greet(hello(2, instance_id=b"another disk...."))
        self.assertTrue(old.closed)
        old.say([BEAT])
        new.say([BEAT])
        self.assertEqual(self.harness.news[-1], ("got", 2, [BEAT]))
        self.assertEqual([each[0] for each in self.harness.news].count("got"), 1)
        self.harness.clock.advance(1)
        self.harness.succeed().greet(hello(2))
        self.assertTrue(new.closed)

    def test_node_that_dials_itself(self) -> None:
        """A node dials its own address again only while it is not connected to another node."""
        self.harness.refusal = HelloRefused("self", "this is the node itself")
        self.mesh.add_seed("10.0.0.1:1")
        wire = self.harness.succeed()
        self.harness.accept().greet(hello(1))
        wire.greet(self.harness.refusal)
        self.assertTrue(wire.closed)
        self.harness.refusal = None
        other = self.harness.accept().greet(hello(2))
        self.harness.clock.pump([1] * 10)
        self.assertEqual(len(self.harness.attempts), 1)
        other.transport.loseConnection()
        self.harness.clock.advance(SWEEP_SECONDS)
        self.assertEqual(self.addresses(), ["10.0.0.1:1"] * 2)

    def test_stranger_that_claims_to_be_us(self) -> None:
        """A refusal with the code "self" is not sufficient to stop dialling."""
        self.mesh.add_seed("10.0.0.2:1")
        self.harness.succeed().greet(HelloRefused("self", "believe me"))
        self.harness.clock.pump([1] * 3)
        self.assertEqual(len(self.harness.attempts), 2)

    def test_address_that_makes_no_sense(self) -> None:
        """An invalid address of a member is handled like an unreachable one."""

        def raising(address: str) -> NoReturn:
            raise ValueError(f"{address!r} is no address")

        self.mesh.connect = raising
        self.mesh.set_members({2: "nonsense"})
        self.harness.clock.pump([1] * 3)
        self.assertEqual(self.mesh.connected(), set())

    def test_renewal(self) -> None:
        """A renewed connection is closed and dialled again, with a new hello."""
        self.mesh.add_seed("10.0.0.2:1")
        wire = self.harness.succeed().greet(hello(2, cluster_id=b""))
        self.mesh.renew(2)
        self.assertTrue(wire.closed)
        self.harness.clock.advance(1)
        self.harness.succeed().greet(hello(2))
        self.assertEqual(self.mesh.connected(), {2})

    def test_renewal_of_all(self) -> None:
        """All connections are closed, including incomplete ones, except those of one node."""
        kept, ready = self.harness.accept().greet(hello(2)), self.harness.accept().greet(hello(3))
        half = self.harness.accept()
        half.link.dataReceived(encode_frame(encode_hello(hello(4)), LIMIT))
        self.assertEqual(half.hellos(), [hello(1)])
        self.mesh.renew_all(but=2)
        self.assertEqual((kept.closed, ready.closed, half.closed), (False, True, True))

    def test_answers(self) -> None:
        """The result of each attempt to connect is reported."""
        answers: list[object] = []

        def answered(address: str, answer: object) -> None:
            answers.append(type(answer.value) if isinstance(answer, Failure) else answer)

        self.mesh.on_answer = answered
        self.mesh.add_seed("10.0.0.2:1")
        self.harness.fail()
        self.harness.clock.advance(1)
        self.harness.succeed().transport.loseConnection()
        self.harness.clock.advance(1)
        refusal = HelloRefused("instance", "another disk")
        self.harness.succeed().greet(refusal)
        self.harness.clock.advance(1)
        self.harness.succeed().greet(hello(2)).transport.loseConnection()
        self.assertEqual(answers, [ConnectionRefusedError, ConnectionDone, refusal, hello(2)])

    def test_strangers_are_bounded(self) -> None:
        """The number of connections without an accepted hello is limited."""
        wires = [self.harness.accept() for _ in range(self.mesh.limits.strangers)]
        self.assertIsNone(self.mesh.factory.buildProtocol(None))
        wires[0].greet(hello(2))
        self.assertIsNotNone(self.mesh.factory.buildProtocol(None))

    def test_strangers_of_one_address(self) -> None:
        """The number of such connections from one address is limited."""
        count = self.mesh.limits.strangers_per_address
        wires = [self.harness.accept() for _ in range(count)]
        host = wires[0].link.where
        self.assertIsNone(self.mesh.factory.buildProtocol(IPv4Address("TCP", host, 1)))
        other = IPv4Address("TCP", "10.9.9.9", 1)
        self.assertIsNotNone(self.mesh.factory.buildProtocol(other))

    def test_sending_to_nobody(self) -> None:
        """Sending to a node that is not connected returns False."""
        self.assertFalse(self.mesh.send(2, [ANSWER]))

    def test_stop(self) -> None:
        """Stopping closes all connections and ends all timers."""
        self.mesh.set_members({2: "10.0.0.2:1", 3: "10.0.0.3:1"})
        wires = [self.harness.succeed(0).greet(hello(2)), self.harness.accept().greet(hello(4))]
        self.successResultOf(self.mesh.stop())
        self.assertTrue(all(wire.closed for wire in wires))
        self.harness.clock.pump([1] * 10)
        self.assertEqual(len(self.harness.attempts), 2)
        self.assertEqual(self.harness.clock.getDelayedCalls(), [])
