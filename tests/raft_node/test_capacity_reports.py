"""A node's reports about snapshots, its reads and the room for its backups."""

import shutil
from types import SimpleNamespace

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.periodic_backups import HOUR, PeriodicTestCase
from tests.support.node_harness import make_harness
from uring.raft_node.backup.directory import Archive
from uring.raft_node.backup.names import format_name
from uring.raft_node.backup.room import measure_room
from uring.raft_node.backup.schedule import RESCAN_SECONDS, RETRY_SECONDS
from uring.raft_node.monitoring.health_reports import Health
from uring.raft_node.monitoring.snapshot_progress import SnapshotProgress, TransferMeter
from uring.raft_node.monitoring.store_facts import SAMPLE_SECONDS, StoreFacts
from uring.raft_node.store import database
from uring.utils.system.memory import PageCache

POSITIONS = {"role": "Leader", "term": 1, "leader": 1}
POSITIONS |= {"last_index": 1, "commit_index": 1, "applied_index": 1}


class MeterTests(SynchronousTestCase):
    def setUp(self):
        self.meter = TransferMeter(0.0)
        self.database = SimpleNamespace(size=lambda start, stop: 3000, files=())

    def test_the_time_left_follows_from_the_speed_and_a_duplicate_counts_once(self):
        for now in 1, 2:
            self.meter.acknowledged(b"\x02k", 0, 1000, now)
        self.assertEqual(self.meter.progress(self.database, 2), SnapshotProgress(1000, 4000, 6))

    def test_a_stalled_transfer_has_no_time_left(self):
        self.meter.acknowledged(b"\x02k", 0, 1000, 2)
        self.assertEqual(self.meter.progress(self.database, 20), SnapshotProgress(1000, 4000, None))

    def test_a_follower_that_restarts_begins_at_zero(self):
        self.meter.acknowledged(b"\x02m", 0, 5000, 1)
        self.meter.acknowledged(b"", 0, 5000, 50)
        self.meter.acknowledged(b"\x02k", 0, 1000, 51)
        self.assertEqual(self.meter.progress(self.database, 51), SnapshotProgress(1000, 4000, 3))

    def test_reports_pass_between_releases_that_know_different_fields(self):
        previous = msgspec.defstruct("Health", list(POSITIONS))
        report = Health(**POSITIONS, snapshots={2: SnapshotProgress(1, 2, None)})
        received = msgspec.msgpack.decode(msgspec.msgpack.encode(report), type=previous)
        received = msgspec.msgpack.decode(msgspec.msgpack.encode(received), type=Health)
        self.assertEqual(received, Health(**POSITIONS))


class ReadTests(SynchronousTestCase):
    def test_reads_that_miss_the_nodes_cache_count_for_a_minute(self):
        harness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        state = harness.directory.state
        state.database.reads = state.database.read_seconds = 0
        times = iter([0, 0.001, 1, 1.005])
        self.patch(database, "perf_counter", lambda: next(times))
        state.get(b"ka")
        state.get(b"ka")
        state.get_all([b"kb", b"kc"])
        self.patch(database, "perf_counter", lambda: 0)
        facts = StoreFacts(state.database, lambda: PageCache(5, 7))
        expected = {"store_reads": 3, "store_read_mean_ms": 2}
        expected |= {"page_cache_bytes": 5, "memory_limit": 7}
        self.assertLessEqual(expected.items(), facts.get(0).items())
        counts = [facts.get(step * SAMPLE_SECONDS)["store_reads"] for step in range(1, 13)]
        self.assertEqual(counts, [3] * 11 + [0])


class BackupRoomTests(PeriodicTestCase):
    def limit_disk(self, size):
        def usage(path):
            used = sum(each.stat().st_size for each in self.path.iterdir())
            return SimpleNamespace(total=size, free=size - used)

        self.patch(shutil, "disk_usage", usage)

    def first_backup(self):
        self.pass_time(60)
        return self.status()["last_bytes"]

    def test_the_room_counts_the_kept_backups_and_follows_an_enlarged_disk(self):
        self.limit_disk(10**6)
        size = self.first_backup()
        self.assertEqual(self.status()["room"]["fits"], 10**6 // size)
        self.limit_disk(3 * size + size // 2)
        self.harness.clock.advance(HOUR)
        self.pass_time(20)
        self.assertEqual((len(self.names()), self.status()["room"]["fits"]), (2, 3))
        self.limit_disk(4 * size + size // 2)
        self.pass_time(2 * RESCAN_SECONDS)
        self.assertEqual(self.status()["room"]["fits"], 4)

    def test_a_lower_keep_makes_room_in_a_full_folder(self):
        size = self.first_backup()
        self.limit_disk(3 * size + size // 2)
        for _ in range(3):
            self.harness.clock.advance(HOUR)
            self.pass_time(20)
        self.assertIn("--backup-keep", self.status()["problem"])
        self.keep = self.status()["room"]["fits"] - 1
        self.harness.clock.advance(RETRY_SECONDS)
        self.pass_time(20)
        self.assertEqual((self.status()["problem"], len(self.names())), (None, 2))

    def test_members_share_a_folders_free_space_but_removed_ones_do_not(self):
        cluster = "a" * 32
        for node in 2, 3:
            (self.path / format_name(cluster, node, 0, 1)).touch()
        self.limit_disk(2100)
        room = measure_room(Archive(self.path, cluster, 1, None, 100), {1, 2}, 100)
        self.assertEqual((room.fits, room.writers, room.newest, room.daily), (10, 2, 24, 7))
