"""A node that is started with --bootstrap asks its peers before it founds a cluster."""

from typing import Any

from twisted.internet import error
from twisted.python.failure import Failure
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.membership_support import hello
from tests.raft_node.peers.base import MeshHarness
from tests.support.commands import put, values
from tests.support.node_harness import make_core, make_harness
from uring.errors import Unavailable
from uring.raft_node.members.bootstrap import REMINDER_SECONDS, Bootstrap
from uring.raft_node.peers.hello import HelloRefused
from uring.raft_node.raft.messages import Append

REFUSED = Failure(error.ConnectionRefusedError())
CLOSED = Failure(error.ConnectionDone())
SILENT = Failure(error.TimeoutError())
NEW = hello(3, cluster_id=b"")
"""The hello of a node that belongs to no cluster."""


class BootstrapTests(SynchronousTestCase):
    """Node 2 with an empty directory and the peers a and b."""

    def setUp(self) -> None:
        self.harness = make_harness(self.mktemp(), bootstrap=False, node_id=2)
        self.addCleanup(self.harness.close)
        self.node = self.harness.node
        self.bootstrap = self.make("a", "b")

    def make(self, *peers: str) -> Bootstrap:
        directory = self.harness.directory
        bootstrap = Bootstrap(
            self.node.context,
            self.node.admission,
            self.node.founded,
            peers,
            lambda: make_core(directory),
        )
        self.addCleanup(bootstrap.stop)
        return bootstrap

    def answer(self, **answers: Any) -> None:
        for address, answer in answers.items():
            self.bootstrap.answered(address, answer)
        self.harness.settle()

    @property
    def has_founded(self) -> bool:
        return bool(self.harness.directory.identity.cluster_id)

    def stopped(self) -> str:
        """Return why the node stopped; it must have founded nothing."""
        self.harness.settle()
        self.assertFalse(self.has_founded)
        (reason,) = self.harness.stopped
        return reason

    def test_nobody_has_a_cluster(self) -> None:
        """It founds a cluster at once when every peer refuses the connection or knows none."""
        self.answer(a=REFUSED)
        self.assertFalse(self.has_founded)
        self.answer(b=NEW)
        self.assertTrue(self.has_founded)
        self.assertEqual(
            (self.node.availability.role(), list(self.node.context.faults.values())), ("Leader", [])
        )
        written = self.harness.submit(put("beep", "boop"))
        self.harness.settle()
        self.assertEqual((values(written), self.harness.clock.seconds()), ([None], 0.0))
        self.assertEqual(set(self.harness.mesh.renewed), self.harness.mesh.connected())

    def test_the_very_first_write_comes_after_the_first_revision(self) -> None:
        self.bootstrap.first_revision = lambda: 5000
        self.answer(a=NEW, b=NEW)
        written = self.harness.submit(put("beep", "boop"))
        self.harness.settle()
        self.assertEqual([each.revision for each in written], [5001])

    def test_an_objection_stops_the_node_only_once_no_peer_has_a_cluster(self) -> None:
        self.bootstrap.objection = lambda: "there are backups"
        self.answer(a=NEW)
        self.assertEqual(self.harness.stopped, [])
        self.answer(b=NEW)
        self.assertEqual(self.stopped(), "there are backups")

    def test_waiting_for_all(self) -> None:
        """A peer that does not run may have the only disk that is left of a cluster."""
        self.bootstrap.waits_for_all = True
        self.answer(a=NEW, b=REFUSED)
        self.answer(b=CLOSED)
        self.answer(a=REFUSED, b=NEW)
        self.assertFalse(self.has_founded)
        self.assertIn("mount its disk", self.node.context.faults["bootstrap"])
        self.answer(a=NEW)
        self.assertTrue(self.has_founded)

    def test_no_peers(self) -> None:
        """Without peers there is nobody to ask."""
        self.make()
        self.harness.settle()
        self.assertTrue(self.has_founded)

    def test_proxy_and_itself(self) -> None:
        """A connection that is closed without a word, and the node itself, are no clusters."""
        self.answer(a=CLOSED, b=HelloRefused("self", "this is the node itself"))
        self.assertTrue(self.has_founded)

    def test_own_address_among_the_peers(self) -> None:
        """The mesh reports that a peer is the node itself."""
        itself = HelloRefused("self", "this is the node itself")
        peers = MeshHarness(node_id=2, refusal=itself)
        peers.mesh.on_answer = self.bootstrap.answered
        peers.mesh.add_seed("b")
        self.answer(a=REFUSED)
        dialled = peers.succeed()
        peers.accept().greet(hello(2))
        dialled.greet(itself)
        self.harness.settle()
        self.assertTrue(self.has_founded)

    def test_peer_belongs_to_a_cluster(self) -> None:
        """It stops, and says what to do."""
        self.answer(a=REFUSED, b=hello(3))
        reason = self.stopped()
        self.assertIn(f"b belongs to cluster {b'c'.hex() * 16}", reason)
        self.assertIn("without --bootstrap", reason)
        self.assertIn("DELETE /node/2", reason)
        self.answer(b=REFUSED)
        self.assertFalse(self.has_founded)

    def test_founder_that_lost_its_disk(self) -> None:
        """Its old cluster refuses it: that is a cluster, too."""
        self.answer(a=REFUSED, b=HelloRefused("instance", "another data directory"))
        self.assertIn("b belongs to a cluster", self.stopped())

    def test_silent_peer(self) -> None:
        """It waits for a peer that does not answer, shows and logs whom it waits for."""
        said: list[str] = []
        self.bootstrap.log = Log(said)  # type: ignore[assignment]
        self.answer(a=REFUSED, b=SILENT)
        self.harness.pass_time(REMINDER_SECONDS + 0.1)
        self.assertEqual(len(said), 1)
        (fault,) = self.node.engine.status()["faults"]
        (refusal,) = self.harness.submit(put("beep", "boop"))
        self.assertIsInstance(refusal, Unavailable)
        for text in (*said, fault, str(refusal)):
            self.assertIn("b (", text)
            self.assertNotIn("a (", text)
        self.assertFalse(self.has_founded)
        self.answer(b=REFUSED)
        self.assertTrue(self.has_founded)

    def test_peer_that_falls_silent(self) -> None:
        """Only the last answer of a peer counts."""
        self.answer(a=REFUSED)
        self.answer(a=SILENT)
        self.answer(b=REFUSED)
        self.assertFalse(self.has_founded)

    def test_added_while_it_waits(self) -> None:
        """A member of a cluster may add it meanwhile: then it joins, and founds none."""
        self.answer(a=REFUSED, b=SILENT)
        self.node.admission.on_hello(hello(1))
        append = Append(to=2, from_=1, term=1, prev_index=0, prev_term=0, entries=(), commit=0)
        self.node.peers.receive(1, [append])
        self.answer(b=REFUSED)
        self.assertEqual(self.harness.directory.identity.cluster_id, b"c" * 16)
        self.assertEqual(
            (list(self.node.context.faults.values()), self.node.availability.role()),
            ([], "Learner"),
        )
        self.assertEqual(self.harness.directory.log.last_index(), 0)

    def test_two_founders(self) -> None:
        """Of two that are started with --bootstrap the one with the lower id founds the cluster."""
        self.assertIsNone(self.bootstrap.check(hello(3, cluster_id=b"", bootstraps=True)))
        self.assertEqual(self.harness.stopped, [])
        self.bootstrap.check(hello(1, cluster_id=b"", bootstraps=True))
        self.answer(a=REFUSED, b=REFUSED)
        self.assertIn("lower --id", self.stopped())


class Log:
    """Keeps what is logged."""

    def __init__(self, said: list[str]) -> None:
        self.said = said

    def warn(self, text: str, **fields: object) -> None:
        self.said.append(text.format(**fields))
