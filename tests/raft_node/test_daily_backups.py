"""By default, a node keeps a backup of each of the last seven days, while it has room."""

import errno
import shutil
from types import SimpleNamespace

from tests.raft_node.periodic_backups import HOUR, NOW, PeriodicTestCase
from tests.selection import slow
from uring.raft_node.backup.directory import Archive
from uring.raft_node.backup.names import format_name, parse_name

DAY = 24 * HOUR


class DailyBackupTests(PeriodicTestCase):
    def setUp(self):
        """The folder has hourly backups of ten days."""
        super().setUp()
        self.keep = None
        cluster = self.harness.node.context.directory.identity.cluster_id.hex()
        for hours in range(1, 241):
            (self.path / format_name(cluster, 1, NOW - hours * HOUR, 1)).touch()

    def times(self):
        return [parse_name(name)[2].taken for name in self.names()]

    def back_up(self):
        self.wall += HOUR
        self.pass_time(30)

    def leave_room_for(self, files):
        def disk_usage(path):
            has_room = len(list(path.glob("uring-*"))) < files
            return SimpleNamespace(total=1 << 40, free=(1 << 30) * has_room)

        self.reserve = 1
        self.patch(shutil, "disk_usage", disk_usage)

    @slow
    def test_the_newest_24_stay_with_the_last_of_seven_days(self):
        self.back_up()
        times = self.times()
        today = times[-1] // DAY * DAY
        daily = {today - days * DAY - HOUR for days in range(7)}
        hourly = {NOW - hours * HOUR for hours in range(1, 24)}
        self.assertEqual(set(times[:-1]), daily | hourly)

    def test_an_explicit_number_keeps_no_daily_backups(self):
        self.keep = 24
        self.back_up()
        self.assertEqual(len(self.names()), 24)

    @slow
    def test_a_clock_that_jumps_ahead_costs_only_one_day(self):
        self.back_up()
        second_oldest = self.times()[1]
        self.wall += 365 * DAY
        self.back_up()
        self.assertEqual(self.times()[0], second_oldest)

    @slow
    def test_only_the_oldest_days_make_room(self):
        self.back_up()
        before = self.times()
        self.leave_room_for(len(before) - 1)
        self.back_up()
        self.assertIsNone(self.status()["problem"])
        self.assertEqual(self.times()[0], before[2])
        self.assertGreater(self.times()[-1], before[-1])

    @slow
    def test_a_day_makes_room_if_a_quota_is_exceeded(self):
        def exceed_once(*arguments):
            patch.restore()
            raise OSError(errno.EDQUOT, "Disk quota exceeded")

        self.back_up()
        before = self.times()
        patch = self.patch(Archive, "write", exceed_once)
        self.back_up()
        self.assertIsNone(self.status()["problem"])
        self.assertEqual(self.times()[0], before[1])

    @slow
    def test_the_newest_24_never_make_room(self):
        self.leave_room_for(10)
        self.back_up()
        self.assertIn("make room", self.status()["problem"])
        self.assertEqual(len(self.names()), 24)

    def test_an_explicit_number_never_makes_room(self):
        self.keep = 240
        self.leave_room_for(100)
        self.back_up()
        self.assertIn("make room", self.status()["problem"])
        self.assertEqual(len(self.names()), 240)
