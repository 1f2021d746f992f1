"""Following orders costs the cluster little, and a load warns of releases that are too old."""

from types import SimpleNamespace
from unittest.mock import Mock

from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from uring.cli.ring_orders import old_releases, waiting
from uring.core.recipes.rings import Member, Order, Process, Record, RingState, Vnode
from uring.core.recipes.routers import report_key
from uring.core.recipes.worker_reports import BackupReport, WorkerReport
from uring.errors import Forbidden

LOAD_SECONDS = 30


def state_with(order):
    runs = ((1, Vnode(1, "begun", 0, 0, order=order)),)
    record = Record(1, "cluster", True, runs, (Member("a", "disk", 0, 1, 10),))
    processes = {"a": Process("cluster", 1, "", "", can_load=True)}
    return RingState("ring", record, 1, 1, 1, processes, (), False)


class WaitingTests(SynchronousTestCase):
    def test_a_long_load_is_polled_about_once_a_second(self):
        def read(ring):
            reads.append(clock.seconds())
            return state_with(Order("backup") if clock.seconds() < LOAD_SECONDS else None)

        clock = Clock()
        reads = []
        self.patch(waiting, "time", SimpleNamespace(monotonic=clock.seconds, sleep=clock.advance))
        self.patch(waiting, "ring_state_of", read)
        self.assertTrue(waiting.wait_for(None, [0]).is_served)
        self.assertEqual(reads.count(0), 1)
        self.assertLess(len(reads), LOAD_SECONDS + 10)
        self.assertLessEqual(reads[-1], LOAD_SECONDS + 1)

    def seconds_until_settled(self, backup):
        clock = Clock()
        summary = {"settled": True, "stuck": [], "workers": [{"backup": backup}]}
        self.patch(waiting, "time", SimpleNamespace(monotonic=clock.seconds, sleep=clock.advance))
        self.patch(waiting, "read_summary", lambda client, name: summary)
        waiting._read_when_settled(None, SimpleNamespace(name="ring"))
        return clock.seconds()

    def test_the_command_does_not_wait_for_a_backup_that_is_catching_up(self):
        self.assertEqual(self.seconds_until_settled({"failing": True, "id": "backup"}), 0)

    def test_the_command_waits_for_a_backup_that_is_not_open_yet(self):
        seconds = self.seconds_until_settled({"failing": True, "id": ""})
        self.assertGreaterEqual(seconds, waiting.SETTLE_SECONDS)


class OldReleaseTests(SynchronousTestCase):
    def setUp(self):
        self.client = Mock()
        self.client.keys = self.read_reports
        self.client.status.return_value = {"version": "0.16.0"}
        self.client.cluster.return_value = [{"version": "1.0.0rc1"}, {"connected": False}]
        self.report = BackupReport(10, 0, 0, True, checks_loads=True)

    def read_reports(self, prefix):
        value = WorkerReport(self.report).encode()
        return [SimpleNamespace(key=report_key(prefix, 1), lease=1, value=value)]

    def warning(self):
        texts = []
        self.patch(old_releases, "warn", texts.append)
        old_releases.warn_of_old_releases(self.client, "ring", state_with(None))
        return "".join(texts)

    def test_current_releases_get_no_warning(self):
        self.assertEqual(self.warning(), "")

    def test_an_old_loader_is_named(self):
        self.report = BackupReport(10, 0, 0, True)
        self.assertIn("0.16.0 on the worker a, an older copy", self.warning())

    def test_an_old_member_gets_a_warning(self):
        self.client.cluster.return_value.append({"version": "0.15.1"})
        self.assertIn("0.16.0 on a node", self.warning())

    def test_an_old_node_on_etcd_gets_a_warning(self):
        self.client.status.return_value = {"version": "0.15.1"}
        self.client.cluster.return_value = []
        self.assertIn("0.16.0 on a node", self.warning())

    def test_unreadable_reports_do_not_stop_the_command(self):
        self.client.keys = Mock(side_effect=Forbidden("not this prefix"))
        self.assertIn("cannot tell", self.warning())
