"""In a bucket, a pass relies on what it remembers, and any PUT can take effect much later."""

import os
import re
import tarfile
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock

from msgspec.structs import replace

from tests.client.ring_files.backups.bucket_support import DENIED, BucketTestCase
from tests.client.ring_files.backups.support import (
    DAY,
    HOUR,
    SIZE,
    Machine,
    notes,
)
from tests.client.ring_files.folders.support import content, fill
from tests.selection import slow
from tests.support.buckets.faults import refusal
from tests.support.buckets.proxy import Reply
from uring.client.named_rings.errors import BackupError
from uring.client.named_rings.storage import Load
from uring.client.ring_files.backups.child_process.capture import Capture
from uring.client.ring_files.backups.shared.bucket_store import PRUNE_SECONDS
from uring.client.ring_files.backups.shared.messages import Done, Download, Identify, StoreProgress
from uring.client.ring_files.folders.swapping import PREFETCHED_NAME, Swap
from uring.core.recipes.rings.orders import Order


@slow
class LatePutTests(BucketTestCase):
    """The first owner's second manifest is on its way, and has no files."""

    def setUp(self):
        super().setUp()
        self.keep_no_recent_states()
        self.a.back_up({"x": b"first"})
        (self.a.folder / "x").unlink()
        caught = self.intercept(lambda it: it.path.endswith("/2.json"), DENIED)
        self.assertRaises(BackupError, self.a.back_up)
        self.late_put = caught[0]
        self.proxy.handle = self.proxy.forward

    def take_over_and_prune(self):
        self.b.back_up({"x": b"second"})
        self.change_and_prune(self.b)
        self.assertEqual(self.manifests()[:2], [1, 3])

    def arrive_under_a_pruned_number(self):
        self.take_over_and_prune()
        self.assertEqual(self.proxy.forward(self.late_put).status, 200)

    def test_no_reader_uses_it(self):
        self.arrive_under_a_pruned_number()
        self.assertEqual(self.listed_states(), [1, 3, 4])
        self.assert_restores({"x": b"first"}, before=self.b.began - PRUNE_SECONDS - 2)
        self.assertEqual(self.reader().check(1)[1], [])
        order = Order("", "rollback", 2)
        self.assert_fails(BackupError, "no longer kept", self.reader().check_order, 1, order)

    def test_pruning_deletes_it_and_not_the_state_that_stays_for_30_days(self):
        self.arrive_under_a_pruned_number()
        before = self.b.began - PRUNE_SECONDS - 2
        self.b.restart()
        self.change_and_prune(self.b)
        self.clock.advance(2 * DAY)
        self.change_and_prune(self.b)
        self.assertNotIn(2, self.manifests())
        self.assert_restores({"x": b"first"}, before)

    def test_a_paused_owner_does_not_count_a_manifest_under_a_pruned_number(self):
        self.a.stage()
        self.take_over_and_prune()
        self.assert_fails(BackupError, "another process has changed", self.a.publish)
        self.assert_restores(content(self.b.folder))

    def test_no_duplicate_brings_a_state_back_without_its_chunks(self):
        requests = self.record()
        for _ in range(4):
            self.clock.advance(PRUNE_SECONDS)
            self.b.back_up({"x": os.urandom(8)})
            for each in [it for it in requests if it.is_conditional]:
                self.proxy.forward(each)
            self.assertEqual(self.reader().check(1)[1], [])
        self.assertEqual(self.listed_states(), [1, 4, 5])

    def test_an_owner_that_it_has_overtaken_continues_after_it(self):
        self.b.open(owners={1: self.b.owner})
        self.proxy.forward(self.late_put)
        self.assertRaises(BackupError, self.b.back_up, {"x": b"second"})
        self.b.back_up()
        self.assertEqual(self.manifests()[-1], 3)
        self.assert_restores({"x": b"second"})


class MemoryTests(BucketTestCase):
    @slow
    def test_an_idle_vnode_makes_no_request_until_its_hourly_look(self):
        self.run_round(self.a)
        requests = self.record()
        self.clock.advance(HOUR / 2)
        self.run_round(self.a)
        names = [each.path.rpartition("/")[2] for each in requests]
        self.assertEqual(names, ["backup.json", next(self.backup.glob("worker-*")).name])
        self.clock.advance(HOUR / 2)
        self.run_round(self.a)
        listed = {
            re.search(r"prefix=backup%2F(\d*)", it.target)[1] for it in requests if it.is_listing
        }
        self.assertEqual(listed, {"", *map(str, range(SIZE))})

    @slow
    def test_a_bucket_that_is_put_back_gets_the_newest_state_again(self):
        self.a.back_up({"x": b"1"})
        earlier = content(self.backup)
        self.a.back_up({"x": b"22"})
        self.empty(self.backup)
        for name, data in earlier.items():
            (self.backup / name).write_bytes(data)
        for _ in range(2):
            self.a.back_up()
        self.assert_restores({"x": b"22"})

    def test_an_idle_round_makes_six_requests(self):
        self.run_round(self.a)
        requests = self.record()
        self.a.opening = replace(self.a.opening, peer="b")
        self.run_round(self.a)
        self.a.ask(StoreProgress({}))
        self.assertEqual(sorted(each.method for each in requests), [*["GET"] * 5, "PUT"])

    @slow
    def test_a_busy_vnode_is_pruned_every_ten_minutes(self):
        self.a.keep = 0
        self.a.restart()
        counts = []
        for _ in range(16):
            self.clock.advance(119)
            self.a.back_up({"x": os.urandom(8)})
            counts.append(len(self.manifests()))
        deletions = [number for number in range(1, 16) if counts[number] <= counts[number - 1]]
        self.assertEqual((max(counts), deletions[1] - deletions[0]), (10, 5))

    @slow
    def test_an_idle_vnodes_earlier_states_expire_with_one_more_manifest(self):
        self.a.back_up({"x": b"1"})
        self.a.back_up({"x": b"22"})
        before = self.clock.seconds() + 1
        for _ in range(5):
            self.clock.advance(DAY)
            self.a.back_up()
        self.assertEqual((self.manifests(), len(self.chunks())), ([3], 1))
        self.assert_restores({"x": b"22"}, before)
        self.assertEqual(self.choice.complete_at, self.a.began)

    @slow
    def test_an_idle_vnode_publishes_that_manifest_only_at_its_hourly_look(self):
        self.a.keep = 0
        self.a.restart()
        self.a.back_up({"x": b"1"})
        self.clock.advance(PRUNE_SECONDS)
        self.a.back_up({"x": b"22"})
        self.assertFalse(self.a.back_up().is_new)
        self.clock.advance(HOUR)
        self.assertTrue(self.a.back_up().is_new)

    @slow
    def test_a_new_ownership_stores_a_remembered_but_pruned_chunk_again(self):
        self.keep_no_recent_states()
        self.a.back_up({"x": b"1"})
        self.a.back_up()
        (chunk,) = self.chunks()
        self.b.back_up({"x": b"22"})
        chunk.unlink()
        self.a.owner = self.a.owner._replace(token=3)
        self.a.back_up()
        self.assert_restores({"x": b"1"})

    @slow
    def test_a_chunk_that_has_expired_is_stored_again_within_an_hour(self):
        self.a.back_up({"x": b"1"})
        self.chunks()[0].unlink()
        self.clock.advance(HOUR)
        self.a.back_up()
        self.assert_restores({"x": b"1"})

    @slow
    def test_a_pass_that_has_relied_on_an_expired_chunk_does_not_count(self):
        self.a.back_up({"x": b"1"})
        self.chunks()[0].unlink()
        self.assert_fails(BackupError, "lifecycle rule", self.a.back_up, {"y": b"22"})
        self.a.back_up()
        self.assert_restores({"x": b"1", "y": b"22"})

    @slow
    def test_a_failed_upload_continues_with_its_finished_chunks(self):
        self.a.back_up()
        self.intercept(lambda it: it.is_conditional, DENIED)
        self.assertRaises(BackupError, self.a.back_up, {"x": b"large"})
        requests = self.record()
        self.a.back_up()
        self.assertNotIn(b"large", [each.body for each in requests])
        self.assert_restores({"x": b"large"})

    @slow
    def test_a_second_failure_keeps_the_chunks_for_the_third_attempt(self):
        self.a.back_up()
        self.intercept(lambda it: it.is_conditional, DENIED)
        self.assertRaises(BackupError, self.a.back_up, {"x": b"large"})
        requests = self.record()
        failure = self.patch(Capture, "run", Mock(side_effect=BackupError("failed")))
        self.assertRaises(BackupError, self.a.back_up)
        failure.restore()
        self.a.back_up()
        manifests = [each for each in requests if each.is_conditional]
        self.assertEqual(len(manifests), 1)
        self.assertNotIn(b"large", [each.body for each in requests])


@slow
class FaultTests(BucketTestCase):
    def test_a_missing_permission_to_delete_is_named_until_it_is_granted(self):
        self.intercept(lambda it: it.method == "DELETE", DENIED)
        for _ in range(2):
            self.assertIn("s3:DeleteObject", self.a.open().unprunable)
        self.a.back_up({"x": b"1"})
        self.assert_restores({"x": b"1"})
        self.record()
        self.assertEqual(self.a.open().unprunable, "")

    def test_a_revoked_permission_to_delete_is_named_after_the_next_pruning(self):
        self.keep_no_recent_states()
        self.a.back_up({"x": b"1"})
        self.intercept(lambda it: it.method == "DELETE", DENIED)
        self.assertEqual(self.a.open().unprunable, "")
        self.change_and_prune(self.a)
        self.assertIn("s3:DeleteObject", self.a.open().unprunable)

    def test_a_copy_of_a_backup_is_refused_in_a_store_without_conditional_put(self):
        self.a.back_up({"x": b"1"})
        self.intercept(lambda it: it.is_conditional, Reply(200, {"etag": "0"}, b""))
        self.assert_fails(BackupError, "ignores a conditional PUT", self.b.open)

    def test_a_failing_request_is_never_skipped_as_damage(self):
        self.a.back_up({"x": b"1"})
        for reply in (DENIED, refusal(404, "NoSuchBucket"), Reply(404, {}, b"")):
            self.intercept(lambda it: "/1/1-" in it.path, reply)
            with TemporaryDirectory() as target:
                restore = self.reader().restore
                self.assert_fails(BackupError, "cannot be used", restore, 1, target, True)

    def test_a_restore_finds_the_manifest_that_one_listing_has_missed(self):
        def hide_once(request):
            reply = self.proxy.forward(request)
            if b"2.json</Key>" not in reply.body:
                return reply
            self.proxy.handle = self.proxy.forward
            return reply._replace(body=reply.body.replace(b"2.json</Key>", b"2.other</Key>"))

        self.a.back_up({"x": b"1"})
        self.a.back_up({"x": b"22"})
        self.proxy.handle = hide_once
        self.assert_restores({"x": b"22"})

    def test_a_new_ring_outlasts_a_short_outage_to_look_for_its_predecessor(self):
        self.a.back_up()
        failures = iter(range(8))
        self.intercept(lambda it: next(failures, None) is not None, refusal(409, "Busy"))
        self.assertEqual(self.b.ask(Identify()).header, self.reader().backup.header)


@slow
class LoadTests(BucketTestCase):
    def setUp(self):
        super().setUp()
        for vnode in range(SIZE):
            self.a.back_up({"x": b"%d" % vnode}, vnode)
        order = Order(self.reader().backup.header.id)
        self.loads = [Load(vnode, 1, order) for vnode in range(SIZE)]

    def download(self, load, *upcoming):
        swap = Swap(str(self.b.root), load.vnode)
        swap.prepare()
        opening = self.b.opening
        self.assertIsInstance(
            self.b.ask(Download(opening.ring, opening.lineages, load, upcoming)), Done
        )
        return content(swap.new_files)

    def wait_for_prefetches(self):
        for each in self.b.copier._downloader._prefetches.values():
            each.result()

    def test_upcoming_vnodes_are_fetched_early_and_only_once(self):
        self.assertEqual(self.download(*self.loads), {"x": b"0"})
        self.wait_for_prefetches()
        requests = self.record()
        for vnode in range(1, SIZE):
            self.assertEqual(self.download(*self.loads[vnode:]), {"x": b"%d" % vnode})
        self.assertEqual((requests, os.listdir(self.b.root / PREFETCHED_NAME)), ([], []))
        self.assertEqual((self.b.root / PREFETCHED_NAME).stat().st_mode & 0o777, 0o700)

    def test_a_later_order_does_not_get_the_files_of_an_earlier_one(self):
        self.download(*self.loads[:2])
        self.wait_for_prefetches()
        self.a.back_up({"x": b"later"})
        self.assertEqual(self.download(self.loads[1]._replace(token=2)), {"x": b"later"})
        self.assertEqual(os.listdir(self.b.root / PREFETCHED_NAME), [])

    def test_an_upcoming_vnode_that_is_older_than_promised_is_not_fetched_early(self):
        order = Order(self.loads[0].order.backup, complete_at=self.a.began)
        newest, older = Load(SIZE - 1, 1, order), Load(0, 1, order)
        self.download(newest, older)
        self.wait_for_prefetches()
        self.assert_fails(BackupError, "older copy", self.download, older)

    def test_a_damaged_upcoming_vnode_fails_only_its_own_download(self):
        self.chunks()[0].write_bytes(b"damaged")
        self.assertEqual(self.download(*self.loads), {"x": b"0"})
        self.assert_fails(BackupError, "is damaged", self.download, *self.loads[1:])
        self.assertEqual(self.download(*self.loads[2:]), {"x": b"2"})


@slow
class FormatTests(BucketTestCase):
    def upload(self, sample):
        with tarfile.open(Path(__file__).with_name(sample)) as archive:
            for member in filter(tarfile.TarInfo.isfile, archive):
                name = member.name.removeprefix("backup/")
                (self.backup / name).write_bytes(archive.extractfile(member).read())

    def continue_backup(self):
        self.keep_no_recent_states()
        self.a.opening = replace(self.a.opening, lineages=self.reader().backup.header.lineages)
        self.a.back_up({"x": b"1"}, vnode=0)
        self.assertEqual(content(self.restored(vnode=0)), {"x": b"1"})
        self.assertEqual(notes(self.restored(self.a.began, 0) / "wal.sqlite3"), ["one", "two"])
        self.assertEqual(self.reader().check(0)[1], [])

    def test_a_folders_backup_continues_in_a_bucket(self):
        self.upload("format_1.tar.gz")
        self.continue_backup()

    def test_the_sample_of_a_bucket_is_restored_without_its_stray_and_continued(self):
        """The sample was written by 0.15.0.  It must never change."""
        self.upload("bucket_format_1.tar.gz")
        self.assertEqual(self.manifests(), [1, 2, 3])
        self.assertEqual(self.listed_states(), [1, 3])
        self.assert_restores({"x": b"the third"})
        self.continue_backup()

    def test_a_buckets_backup_continues_in_a_folder(self):
        self.a.back_up({"x": b"1"})
        self.a.back_up({"x": b"22"})
        fill(self.base / "folder", content(self.backup))
        self.backup = self.base / "folder"
        Machine(self, "c", token=3).back_up({"x": b"333"})
        self.assertEqual(len(self.reader().list_states(1)[0]), 3)
        self.assert_restores({"x": b"333"})
