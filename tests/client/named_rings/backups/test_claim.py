"""A restored cluster takes a backup over only once the original has stopped writing to it."""

import json
import shutil

from msgspec.structs import replace

from tests.client.named_rings.backups.both_stores import for_both_stores
from tests.client.named_rings.backups.support import HOUR, BackupTestCase
from tests.client.named_rings.folders.support import content, fill
from uring.client.named_rings.backups.child.scratch import Scratch
from uring.client.named_rings.backups.records import Pass, Progress
from uring.client.named_rings.errors import BackupError


@for_both_stores
class ClaimTests(BackupTestCase):
    """The worker a belongs to the original cluster, and b to a restored one."""

    def setUp(self):
        super().setUp()
        self.a.back_up({"x": b"1"})
        self.b.opening = replace(self.b.opening, cluster="copy", was_restored=True)

    def clone_the_disk(self):
        shutil.copy(self.a.directory / "backup.json", self.b.directory)

    def assert_refused(self, after=0):
        self.clock.advance(after)
        before = content(self.backup)
        self.assert_fails(BackupError, "to another cluster", self.b.open)
        self.assertEqual(content(self.backup), before)

    def assert_takes_over_after(self, seconds):
        self.assert_refused()
        self.assert_refused(after=seconds - 1)
        self.clock.advance(1)
        self.b.back_up({"x": b"22"})
        self.assert_restores({"x": b"22"})
        self.assert_fails(BackupError, "belongs to another cluster", self.a.open)

    def remove_the_claim(self):
        path = self.backup / "backup.json"
        header = json.loads(path.read_text())
        del header["cluster"]
        path.write_text(json.dumps(header))

    def store_progress_of_0_13(self):
        backup = self.reader().backup
        backup.add_progress(Progress(backup.header.id, "old", {1: Pass(1, self.clock.seconds())}))

    def test_a_worker_with_an_empty_disk_never_takes_over(self):
        for _ in range(3):
            self.assert_refused(after=HOUR)

    def test_a_surviving_worker_takes_over_after_a_silent_minute(self):
        self.clone_the_disk()
        self.assert_takes_over_after(60)

    def test_a_long_interval_needs_three_silent_intervals(self):
        self.a.open(interval=HOUR)
        self.a.back_up()
        self.clone_the_disk()
        self.assert_takes_over_after(3 * HOUR)

    def test_failing_passes_are_no_silence(self):
        self.clone_the_disk()
        for _ in range(3):
            self.a.back_up(mapped=["x"])
            self.assert_refused(after=50)

    def test_a_long_pass_is_no_silence(self):
        self.clone_the_disk()
        self.after_each(Scratch, "copy_file", lambda: self.assert_refused(after=50))
        self.assertEqual(self.a.back_up(dict.fromkeys("abcd", b"1")).stale, "")

    def test_a_worker_with_the_last_restored_state_takes_over(self):
        self.reader().write_record(str(self.b.root), [1])
        self.assert_takes_over_after(60)

    def test_files_from_a_running_rings_backup_give_no_right_to_it_in_a_later_outage(self):
        self.reader().write_record(str(self.b.root), [1])
        self.a.back_up()
        for _ in range(3):
            self.assert_refused(after=HOUR)

    def test_a_paused_worker_of_the_previous_cluster_cannot_publish(self):
        fill(self.a.folder, {"x": b"late"})
        self.a.stage()
        self.clone_the_disk()
        self.assert_refused()
        self.clock.advance(60)
        self.b.open()
        self.assert_fails(BackupError, "another cluster has taken", self.a.publish)
        self.assert_restores({"x": b"1"})

    def test_only_the_original_cluster_claims_a_running_backup_of_0_13(self):
        self.remove_the_claim()
        self.assert_refused()
        self.clone_the_disk()
        for _ in range(3):
            self.store_progress_of_0_13()
            self.assert_refused(after=50)
        self.a.open()
        self.assertEqual(self.reader().backup.header.cluster, "original")

    def test_a_restored_cluster_claims_the_backup_that_its_workers_of_0_13_use(self):
        self.remove_the_claim()
        self.b.open(peer_ids={self.reader().backup.header.id})
        self.assertEqual(self.reader().backup.header.cluster, "copy")

    def test_a_clusters_own_workers_of_0_13_do_not_prevent_its_takeover(self):
        self.clone_the_disk()
        self.b.opening = replace(self.b.opening, peer_ids={self.reader().backup.header.id})
        self.assert_refused()
        self.clock.advance(60)
        self.store_progress_of_0_13()
        self.b.open()
        self.assertEqual(self.reader().backup.header.cluster, "copy")
