"""Findings about a store that has outgrown a disk, a backup folder or the memory."""

import msgspec
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import GIB, answer, findings, line
from uring.core.diagnosis.capacity import daily_backup_notices, snapshot_text
from uring.core.diagnosis.cluster_view import ClusterView
from uring.core.diagnosis.findings import Kind
from uring.core.engine.metrics import BackupRoom, BackupStatus

SLOW = {"data_bytes": 16 * GIB, "page_cache_bytes": GIB}
SLOW |= {"store_reads": 5000, "store_read_mean_ms": 0.8}


def results(leader=None, **follower):
    return [answer(1, line(1, age=0.0, **leader or {}), line(2), line(3, **follower))]


def kinds(*arguments, **follower):
    return [each.kind for each in findings(results(*arguments, **follower))]


def progress(sent, total, left=None):
    return {"sent_bytes": sent, "total_bytes": total, "seconds_left": left}


def backups(fits, newest=24, daily=7):
    room = BackupRoom(fits, 4 * GIB, newest, daily, 1)
    return msgspec.to_builtins(BackupStatus(3600, directory="/mnt/my backups", room=room))


class SnapshotTests(SynchronousTestCase):
    def test_a_member_needs_room_for_the_leaders_store_and_half_of_its_reserve(self):
        leader = {"snapshot_bytes": 16 * GIB}
        (found,) = findings(results(leader, disk_free=16 * GIB, snapshot_bytes=0))
        self.assertEqual((found.kind, found.subject[:6]), (Kind.SNAPSHOT_ROOM, "node 3"))
        self.assertEqual(found.evidence, ("about 16.1 GiB are needed, and 16.0 GiB are free",))
        self.assertEqual(kinds(leader, disk_free=17 * GIB), [])

    def test_the_size_of_a_leader_without_an_estimate_is_that_of_its_data(self):
        leader = {"snapshot_bytes": -1, "data_bytes": 16 * GIB}
        self.assertEqual(kinds(leader, disk_free=15 * GIB), [Kind.SNAPSHOT_ROOM])

    def test_a_snapshot_in_progress_needs_room_only_for_its_rest(self):
        leader, snapshot = {"snapshot_bytes": 16 * GIB}, progress(12 * GIB, 16 * GIB)
        self.assertEqual(kinds(leader, disk_free=5 * GIB, snapshot=snapshot), [])
        self.assertEqual(kinds(leader, disk_free=3 * GIB, snapshot=snapshot), [Kind.SNAPSHOT_ROOM])

    def test_a_nearly_full_disk_is_told_the_size_of_the_snapshot_that_it_needs(self):
        self.assertEqual(kinds({"snapshot_bytes": GIB}, disk_free=2**20), [Kind.DISK_FULL])
        found = kinds(disk_free=2**20, snapshot=progress(0, GIB))
        self.assertIn(Kind.SNAPSHOT_ROOM, found)

    def test_a_single_node_needs_no_room_for_a_snapshot(self):
        alone = line(1, age=0.0, snapshot_bytes=16 * GIB, disk_free=5 * GIB)
        self.assertEqual(findings([answer(1, alone)]), [])

    def test_a_lagging_members_finding_has_its_progress(self):
        snapshot = progress(GIB, 4 * GIB, 150)
        (found,) = findings(results({"commit_index": 10**6}, snapshot=snapshot))[-1:]
        self.assertIn("a snapshot: 25 % of about 4.0 GiB, 2 min left", found.evidence[-1])

    def test_an_unfinished_snapshot_is_never_said_to_be_complete(self):
        self.assertEqual(snapshot_text(progress(2**20, 2**20)), "99 % of about 1 MiB")


class BackupTests(SynchronousTestCase):
    def notices(self, backup):
        return [each.text for each in daily_backup_notices(ClusterView(results(backup=backup)))]

    def test_the_newest_backups_and_one_more_must_fit(self):
        (found,) = findings(results(backup=backups(24)))
        self.assertEqual(found.kind, Kind.BACKUP_ROOM)
        self.assertEqual(found.next[0], "df -h '/mnt/my backups'  # on machine-3")
        self.assertIn("--backup-keep 23,", found.next[-1])
        self.assertEqual(kinds(backup=backups(24, newest=23, daily=0)), [])

    def test_keeping_fewer_is_not_advised_if_two_do_not_fit(self):
        (found,) = findings(results(backup=backups(1)))
        self.assertNotIn("--backup-keep", str(found.next))

    def test_daily_backups_that_do_not_fit_are_only_a_notice(self):
        self.assertEqual(kinds(backup=backups(31)), [])
        self.assertIn("only 6 of its 7 daily backups", self.notices(backups(31))[0])
        self.assertEqual(self.notices(backups(32)) + self.notices(backups(24)), [])


class MemoryTests(SynchronousTestCase):
    def test_the_advice_is_about_whatever_limits_the_cache(self):
        for limit, advice in (0, "give machine-3 more memory"), (2 * GIB, "MemoryMax"):
            (found,) = findings(results(**SLOW, memory_limit=limit))
            self.assertEqual(found.kind, Kind.SLOW_READS)
            self.assertIn(advice, found.next[0])

    def test_a_large_store_or_slow_reads_alone_are_no_finding(self):
        for harmless in (
            {"store_read_mean_ms": 0.05},
            {"store_reads": 3},
            {"page_cache_bytes": 20 * GIB},
            {"page_cache_bytes": -1},
        ):
            self.assertEqual(kinds(**SLOW | harmless), [])
