"""Without ``backup_keep``, each day's last state stays for a week, while there is room."""

import shutil

from tests.client.ring_files.backups.bucket_support import BucketTestCase, refusal
from tests.client.ring_files.backups.support import (
    DAY,
    HOUR,
    NO_SPACE,
    BackupTestCase,
    Machine,
    backup_of,
)
from tests.selection import slow
from uring.client.named_rings.errors import BackupError, CopiedDisk
from uring.client.ring_files.backups.shared import stores
from uring.client.sync import FolderStorage

QUOTA_EXCEEDED = refusal(400, "QuotaExceeded")


class DailyStates:
    def live_nine_days(self, **options):
        """Back up each morning and evening, and stop on the last evening."""
        self.keep_no_recent_states()
        storage = FolderStorage(self.base / "root", backup=self.base / "other", **options)
        self.a.keep = backup_of(storage).keep
        self.a.restart()
        self.clock.advance(DAY - self.clock.seconds() % DAY - 6 * HOUR)
        for day in range(9):
            for hour in 6, 18:
                self.clock.advance(12 * HOUR)
                self.a.back_up({"x": b"day %d, %d:00" % (day, hour)})

    def test_the_oldest_days_of_any_worker_make_room(self):
        self.live_nine_days()
        self.fill_up(until=lambda: 6 not in self.manifests())
        self.b.back_up({"y": b"new"}, vnode=2)
        self.assertEqual([it for it in self.manifests() if it < 15], [8, 10, 12, 14])
        self.assertIn("daily states were deleted", self.b.warning)
        self.assertEqual(self.reader().check(1)[1], [])


class FolderTests(DailyStates, BackupTestCase):
    def fill_up(self, until):
        self.patch(stores, "sync", lambda descriptor: until() or NO_SPACE())

    def test_each_days_last_state_stays_for_seven_days(self):
        self.live_nine_days()
        self.assertEqual(self.manifests(), [4, 6, 8, 10, 12, 14, 16, 17, 18])
        self.assert_restores({"x": b"day 5, 18:00"}, self.clock.seconds() - 3 * DAY + HOUR)

    def test_an_explicit_day_keeps_no_daily_states(self):
        self.live_nine_days(backup_keep=DAY)
        self.assertEqual(self.manifests(), [16, 17, 18])

    def test_the_last_day_never_makes_room(self):
        self.live_nine_days()
        self.fill_up(until=lambda: False)
        self.assert_fails(BackupError, "No space left", self.a.back_up, {"x": b"new"})
        self.assertEqual(self.manifests(), [16, 17, 18])

    def test_an_overtaken_copy_of_a_disk_makes_no_room(self):
        self.live_nine_days()
        copy = Machine(self, "copy", token=1)
        shutil.copytree(self.a.root.parent, copy.root.parent, dirs_exist_ok=True)
        copy.owner, copy.opening, copy.keep = self.a.owner, self.a.opening, None
        copy.restart()
        copy.open()
        before = self.manifests()
        self.fill_up(until=lambda: False)
        self.assertRaises(CopiedDisk, self.a.back_up, {"x": b"new"})
        self.assertEqual(self.manifests(), before)

    def test_the_states_of_an_explicit_time_never_make_room(self):
        self.live_nine_days(backup_keep=5 * DAY)
        self.b.keep = None
        self.b.restart()
        self.b.back_up({"y": b"old"}, vnode=2)
        before = self.manifests()
        self.fill_up(until=lambda: False)
        self.assert_fails(BackupError, "No space left", self.b.back_up, {"y": b"newer"}, 2)
        self.assertEqual(self.manifests(), before)


@slow
class BucketTests(DailyStates, BucketTestCase):
    def fill_up(self, until):
        def handle(request):
            is_refused = request.method == "PUT" and not until()
            return QUOTA_EXCEEDED if is_refused else self.proxy.forward(request)

        self.proxy.handle = handle

    def test_a_manifest_that_finds_no_room_makes_some_for_the_next_round(self):
        self.live_nine_days()
        self.a.open()
        self.fill_up(until=lambda: 4 not in self.manifests())
        self.assert_fails(BackupError, "it is full", self.a.back_up, {"x": b""})
        self.a.back_up()
        self.assert_restores({"x": b""})
