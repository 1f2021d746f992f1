"""An idle fleet of a few clients, with real nodes."""

from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from bench.fleet import fleet
from bench.uring import Uring
from bench.workloads import Settings
from contrib.disks import Folder


class FleetTests(SynchronousTestCase):
    def test_a_fleet_of_uring_clients_keeps_all_its_leases(self):
        directory = Path(self.mktemp()).absolute()
        directory.mkdir()
        cluster = Uring(directory, Folder)
        self.addCleanup(cluster.stop)
        cluster.start()
        figures = fleet(cluster, Settings(keys=0, seconds=0.05, state_mb=0), 3, is_own=True)
        self.assertEqual(set(figures), {"processors", "written_kb", "peak_mb", "kept_leases"})
        self.assertEqual(figures["kept_leases"], 3)
        self.assertGreater(figures["peak_mb"], 10)
