"""Reports between nodes, and the figures that they carry."""

from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from tests.support.node_harness import NodeHarness, make_harness
from uring.core.engine.histogram import Histogram
from uring.core.engine.metrics import Recent
from uring.raft_node.monitoring.health_reports import BODY_BYTES_MAX, EVERY_SECONDS
from uring.raft_node.peers.messages import Report


class MeasureTests(SynchronousTestCase):
    def test_histogram(self) -> None:
        """A value counts in the first bucket whose bound it does not pass."""
        histogram = Histogram((1.0, 2.0))
        for value in (0.5, 1.0, 1.5, 9.0):
            histogram.observe(value)
        self.assertEqual((histogram.counts, histogram.total), ([2, 1, 1], 12.0))

    def test_recent(self) -> None:
        """The values of the last one to two minutes count, and the largest one for ever."""
        recent = Recent()
        self.assertEqual(recent.summary(100.0), (0, 0.0, 0.0))
        recent.observe(1.0, 100.0)
        recent.observe(9.0, 101.0)
        self.assertEqual(recent.summary(102.0), (2, 5.0, 9.0))
        recent.observe(2.0, 165.0)
        self.assertEqual(recent.summary(166.0), (3, 4.0, 9.0))
        recent.observe(5.0, 230.0)
        self.assertEqual(recent.summary(230.0), (2, 3.5, 5.0))
        self.assertEqual(recent.summary(400.0), (0, 0.0, 0.0))
        self.assertEqual(recent.largest, 9.0)


class ReportTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.harness: NodeHarness = make_harness(self.mktemp())
        self.addCleanup(self.harness.close)
        self.harness.settle()

    def reports(self) -> list[Report]:
        return [each for _, each in self.harness.mesh.sent if isinstance(each, Report)]

    def tell(self, **changed: Any) -> None:
        fields: dict[str, Any] = {
            "to": 1,
            "from_": 2,
            "stamp": 7,
            "echo": 0,
            "held": 0,
            "body": self.reports()[-1].body,
        }
        self.harness.node.peers.receive(2, [Report(**{**fields, **changed})])

    def test_told(self) -> None:
        """Once a second each peer that is connected is told how the node is."""
        self.harness.pass_time(EVERY_SECONDS + 0.2)
        told = self.reports()
        self.assertEqual({each.to for each in told}, set(range(1, 10)))
        self.harness.mesh.sent.clear()
        self.harness.pass_time(EVERY_SECONDS / 2)
        self.assertEqual(self.reports(), [])

    def test_round_trip(self) -> None:
        """A stamp that comes back says how long it was under way, not how long it was held."""
        self.harness.pass_time(EVERY_SECONDS + 0.2)
        now = self.harness.clock.seconds()
        stamp = int((now - 0.75) * 1_000_000)
        node = self.harness.node
        node.context.members = {**node.context.members, 2: node.context.members[1]}
        self.tell(echo=stamp, held=500_000)
        self.assertAlmostEqual(node.engine.cluster()[1]["round_trip_ms"], 250, places=0)

    def test_echo(self) -> None:
        """The newest stamp of a member is echoed, with how long ago it came."""
        node = self.harness.node
        node.context.members = {**node.context.members, 2: node.context.members[1]}
        self.harness.pass_time(EVERY_SECONDS + 0.2)
        self.tell(stamp=41)
        self.tell(stamp=42)
        self.harness.mesh.sent.clear()
        self.harness.pass_time(EVERY_SECONDS)
        (echo,) = (each for each in self.reports() if each.to == 2)
        self.assertEqual(echo.echo, 42)
        self.assertTrue(0 < echo.held <= 1_000_000, echo.held)
        self.assertEqual([each["role"] for each in node.engine.cluster()], ["Leader", "Leader"])
        own = node.engine.cluster()[0]
        self.assertEqual((own["log_writes"] > 0, own["fault_codes"]), (True, ()))
        self.assertEqual(own["instance"], node.engine.status()["instance"])

    def test_unreadable(self) -> None:
        """A malformed or oversized report is ignored, and the node continues."""
        self.harness.pass_time(EVERY_SECONDS + 0.2)
        for body in (b"", b"\xc1", b"\x91" * 2000, bytes(BODY_BYTES_MAX + 1)):
            self.tell(body=body)
        self.assertEqual(self.harness.stopped, [])
        self.assertEqual([each["id"] for each in self.harness.node.engine.cluster()], [1])

    def test_cluster(self) -> None:
        """Only members are shown, the node itself among them."""
        self.harness.pass_time(EVERY_SECONDS + 0.2)
        self.tell()
        shown = self.harness.node.engine.cluster()
        self.assertEqual([each["id"] for each in shown], [1])
        self.assertEqual((shown[0]["role"], shown[0]["age"]), ("Leader", 0.0))
