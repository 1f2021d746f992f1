"""Real workers back up their vnodes, report the age, and return from their backup."""

import asyncio
import json
import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

from msgspec.structs import replace

from tests.client.ring_files.backups.both_stores import InBucket
from tests.client.ring_files.backups.support import (
    RING,
    SIZE,
    notes,
    overwrite,
    restored_content,
)
from tests.client.ring_files.backups.worker_support import WorkerTestCase
from tests.client.ring_files.folders.support import fill
from tests.support.buckets.faults import refusal
from tests.support.programs import environment
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli import exit_codes
from uring.cli.rings.orders import waiting
from uring.cli.rings.restore import command
from uring.client.asyncio import Client as AsyncioClient
from uring.client.internal import ring_state_of
from uring.client.named_rings import storage_watch, worker
from uring.client.ring_files.backups.worker_process import worker_backup
from uring.client.workers import reports
from uring.client.wrappers import core_of
from uring.core.recipes import worker_reports
from uring.core.recipes.rings.record import NOBODY
from uring.core.recipes.routers import ring_reports_prefix
from uring.errors import Conflict
from uring.integrations.asgi import FolderStorage as AsyncioFolderStorage
from uring.testing import fresh_node

WITH_GEVENT = """
import sys
from gevent import monkey
monkey.patch_all(thread=sys.argv[2] == "True")
from uring.client.named_rings import worker
from uring.client.sync import Client, FolderStorage
worker.LAST_ROUND_SECONDS = 60
storage = FolderStorage("a/vnodes", backup="backup")
with Client(sys.argv[1]) as client:
    with client.ring("files").join(storage, worker="a", directory="a/ring") as joined:
        with joined.serving(vnode=1, timeout=60):
            (storage.path(1) / "x").write_text(sys.argv[2])
"""


class LifetimeTests(WorkerTestCase):
    def test_a_stopping_worker_backs_up_its_last_writes_and_ends_its_child(self):
        with self.join("a", backup_interval=3600) as a:
            wait_until(lambda: self.report_of("a").get("age") is not None, "the first round")
            self.write(a, 1, "last")
            process = core_of(a)._backup._rounds._child._process
        self.restore("all")
        self.assertEqual(notes(self.base / "all/1/db"), ["last"])
        wait_until(process.has_exited, "the child's exit")

    def test_a_stopping_worker_keeps_its_vnodes_until_a_slow_last_round_has_ended(self):
        served = []
        run_round = worker_backup.Rounds.run_round

        def run_late(rounds, vnodes):
            if rounds.inbox.is_finishing:
                self.client.put("round trip", "")  # lets the event loop continue, if it can
                rounds._child.kill()
            run_round(rounds, vnodes)
            served.append((rounds.inbox.is_finishing, len(rounds._resources.gates.served())))

        self.patch(worker_backup.Rounds, "run_round", run_late)
        with self.join("a", backup_interval=3600) as a:
            self.write(a, 1, "last")
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(served[-1], (True, SIZE))

    def test_a_hanging_child_delays_neither_requests_nor_moves_nor_the_exit(self):
        self.patch(worker, "LAST_ROUND_SECONDS", 0.05)
        with self.join("a") as a:
            wait_until(lambda: self.report_of("a").get("id"), "the first round")
            process = core_of(a)._backup._rounds._child._process
            os.kill(process.pid, signal.SIGSTOP)
            self.write(a, 3, "one")
            with self.join("b"):
                self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(notes(self.base / "b/vnodes/3/db"), ["one"])
        wait_until(process.has_exited, "the child's exit")

    def test_each_call_of_the_storage_first_interrupts_the_backup(self):
        interrupted = set()
        patch = self.patch(worker_backup.Rounds, "interrupt", lambda _, it: interrupted.add(it))
        with self.join("a") as a:
            patch.restore()
            self.write(a, 3, "one")
            interrupted.clear()
            with self.join("b"):
                self.assertTrue(self.ring.wait(WAIT_SECONDS))
        self.assertEqual(interrupted, {2, 3})

    def test_a_subclass_of_the_asyncio_storage_is_backed_up(self):
        class Subclass(AsyncioFolderStorage):
            pass

        async def serve():
            async with (
                AsyncioClient(self.endpoint, timeout=WAIT_SECONDS) as client,
                self.join("a", Subclass, client.ring(RING), backup_exclude=["*.part"]) as a,
                a.serving(vnode=1),
            ):
                fill(self.base / "a/vnodes/1", {"x": b"1", "y.part": b"2"})

        asyncio.run(serve())
        self.restore("all")
        self.assertEqual(restored_content(self.base / "all"), {"1": None, "1/x": b"1"})

    def test_a_worker_with_gevent_is_backed_up(self):
        for patches_threads in ("True", "False"):
            words = [sys.executable, "-c", WITH_GEVENT, self.endpoint, patches_threads]
            subprocess.run(
                words, cwd=self.base, env=environment(self.base), check=True, timeout=WAIT_SECONDS
            )
            self.restore(patches_threads)
            self.assertEqual((self.base / patches_threads / "1/x").read_text(), patches_threads)

    def test_a_ring_without_hold_refuses_a_backup(self):
        cache = self.client.ring("cache")
        cache.create(SIZE, hold=False)
        self.assert_fails(ValueError, "cannot have a backup", self.join("a", ring=cache).__enter__)
        self.assertEqual(os.listdir(self.backup), [])


class ReportTests(WorkerTestCase):
    def revision(self):
        (item,) = self.client.page(ring_reports_prefix(RING)).items
        return item.revision

    def test_an_overdue_backup_is_a_problem_until_it_has_caught_up(self):
        self.patch(worker_reports, "OVERDUE_SECONDS_MIN", 0.5)
        with self.join("a") as a:
            wait_until(lambda: self.report_of("a").get("id"), "the first round")
            self.backup.rename(self.base / "away")
            self.wait_for_notice("has no current backup: the folder")
            self.write(a, 1, "one")
            (self.base / "away").rename(self.backup)
            wait_until(lambda: not self.client.health().notices, "the problem's end")

    def test_a_damaged_database_is_reported_until_it_is_deleted(self):
        path = self.base / "a/vnodes/1/db"
        with self.join("a") as a:
            self.write(a, 1, "one")
            overwrite(path, 4096, bytes(4096))
            self.wait_for_notice("has a damaged database: vnode 1: db is damaged")
            wait_until(lambda: "db is damaged" in self.report_of("a")["damage"], "the report")
            path.unlink()
            wait_until(lambda: not self.client.health().notices, "the problem's end")

    def test_a_missing_folder_is_reported_without_waiting_for_the_next_report(self):
        self.patch(reports, "REPORT_SECONDS", 3600)
        self.backup.rmdir()
        with self.join("a") as a:
            wait_until(lambda: self.report_of("a").get("failing"), "the report")
            self.write(a, 1, "one")
        self.assertFalse(self.backup.exists())

    def check_writes_no_further_report(self, **options):
        with self.join("a", **options) as a:
            wait_until(lambda: self.report_of("a").get("id"), "the first round")
            wait_until(lambda: core_of(a)._backup._rounds.status().is_known, "all vnodes' passes")
            reviews = []
            review = core_of(a)._backup._review

            async def count(session):
                await review(session)
                reviews.append(session)

            core_of(a)._backup._review = count
            wait_until(lambda: len(reviews) > 3, "the first reviews")
            before = self.revision()
            wait_until(lambda: len(reviews) > 12, "more reviews")
            self.assertEqual(self.revision(), before)

    def test_reports_keep_their_minimum_interval(self):
        self.patch(reports, "REPORT_SECONDS", 3600)
        self.check_writes_no_further_report()

    def test_an_unchanged_report_is_not_written_again(self):
        self.check_writes_no_further_report(backup_interval=3600)

    def test_a_new_lease_gets_a_report_immediately(self):
        self.patch(reports, "REPORT_SECONDS", 3600)
        with self.join("a"):
            wait_until(lambda: self.report_of("a").get("id"), "the first round")
            (item,) = self.client.page(ring_reports_prefix(RING)).items
            self.client.revoke(item.lease)
            wait_until(lambda: self.report_of("a"), "the next report")

    def test_a_new_worker_does_not_begin_a_second_backup(self):
        (self.base / "unmounted").mkdir()
        with self.join("a"):
            wait_until(lambda: self.report_of("a").get("id"), "the first round")
            with self.join("b", backup=self.base / "unmounted"):
                self.wait_for_notice("the other workers write to")
        self.assertEqual(os.listdir(self.base / "unmounted"), [])

    def test_a_worker_that_has_left_stops_its_backup(self):
        with self.join("a"), self.join("b") as b:
            wait_until(lambda: self.report_of("b").get("id"), "the first round")
            self.assertTrue(b.leave(WAIT_SECONDS))
            wait_until(lambda: not core_of(b)._backup._is_running, "the backup's end")

    def test_a_worker_that_has_lost_its_backup_option_is_a_problem(self):
        self.patch(storage_watch, "CHECK_SECONDS", 0.01)
        with self.join("a"):
            pass
        with self.join("a", backup=None):
            self.wait_for_notice("no longer makes a backup")
            (self.base / "a/ring/backup.json").unlink()
            wait_until(lambda: not self.client.health().notices, "the problem's end")


class BucketTests(InBucket, WorkerTestCase):
    def test_a_failing_bucket_is_named_and_stops_no_request(self):
        self.patch(worker_reports, "OVERDUE_SECONDS_MIN", 0.5)
        with self.join("a") as a:
            wait_until(lambda: self.report_of("a").get("age") is not None, "the first round")
            self.assertEqual(self.report_of("a")["bucket"], str(self.backup))
            self.proxy.handle = lambda request: refusal(400, "ExpiredToken")
            self.wait_for_notice("the keys have expired")
            self.write(a, 3, "one")
            with self.join("b") as b:
                self.proxy.handle = self.proxy.forward
                self.assertTrue(self.ring.wait(WAIT_SECONDS))
                self.write(b, 3, "two")
                wait_until(lambda: not self.client.health().notices, "the problem's end")
        self.restore("all")
        self.assertEqual(notes(self.base / "all/3/db"), ["one", "two"])

    def test_a_missing_permission_to_delete_is_reported(self):
        denied = refusal(403, "AccessDenied")
        self.proxy.handle = lambda it: denied if it.method == "DELETE" else self.proxy.forward(it)
        with self.join("a"):
            wait_until(lambda: "s3:DeleteObject" in str(self.client.all_rings()[0]["findings"]))

    def test_another_worker_loads_a_lost_ones_last_writes(self):
        self.patch(worker, "LAST_ROUND_SECONDS", 0)
        self.patch(worker, "BUCKET_SECONDS", WAIT_SECONDS)
        with self.join("a", backup_interval=3600) as a:
            wait_until(lambda: self.report_of("a").get("age") is not None, "the first round")
            for vnode in range(SIZE):
                self.write(a, vnode, "last")
        with self.join("b"):
            result = self.uring("recover", "--from", self.backup, "--lost", "a", "--yes")
            self.assertEqual(result.exit_code, exit_codes.OK, result.output)
        found = [notes(self.base / f"b/vnodes/{vnode}/db") for vnode in range(SIZE)]
        self.assertEqual(found, [["last"]] * SIZE)


class RecoveryTests(WorkerTestCase):
    def setUp(self):
        super().setUp()
        self.a = self.enterContext(self.join("a"))
        self.write(self.a, 3, "one")

    def lose_b(self, **options):
        wait_until(lambda: self.uring("restore", self.backup, "--check").exit_code == 0, "a backup")
        with self.join("b", **options) as b:
            self.assertTrue(self.ring.wait(WAIT_SECONDS))
            self.write(b, 3, "two")
        shutil.rmtree(self.base / "b")

    def test_a_lost_machine_returns_with_the_printed_commands(self):
        self.lose_b()
        restored = self.restore("b/vnodes", "--worker", "b")
        self.assertEqual((restored["vnodes"], self.warnings), ([2, 3], ""))
        refusal = str(self.assertRaises(Conflict, self.join("b").__enter__))
        self.assertNotIn("the right backup", refusal)
        self.ring.accept("b", re.search("accept .* b ([0-9a-f]+)", refusal)[1])
        with self.join("b") as b:
            self.assertEqual(self.restore("again", "--worker", "b")["vnodes"], [2, 3])
            self.assertIn("--force --prefer b", restored["next"][-1])
            self.assertTrue(self.ring.recover(force=True, prefer="b"))
            self.write(b, 3, "three")
        self.assertEqual(core_of(b)._backup._rounds.status().notice, "")
        self.restore("all")
        self.assertEqual(notes(self.base / "all/3/db"), ["one", "two", "three"])
        self.assertEqual(self.warnings, "")

    def test_a_lost_manifest_is_skipped_only_on_request_for_the_last_intact_state(self):
        self.lose_b()
        manifests = sorted(Path(self.backup, "3").glob("*.json"), key=lambda it: int(it.stem))
        manifests[-1].unlink()
        self.patch(waiting, "RETRY_SECONDS", 0)
        recover = "recover", "--from", self.backup, "--yes"
        self.assertIn("vnode 3 will stay closed", self.uring(*recover, "--lost", "b").stderr)
        wait_until(lambda: ring_state_of(self.ring).waiting == [3], "the failed load")
        self.patch(waiting, "RETRY_SECONDS", WAIT_SECONDS)
        result = self.uring(*recover, "--skip-damaged")
        self.assertEqual(result.exit_code, exit_codes.OK, result.output)
        self.assertIn("vnode 3 returns to its last intact state", result.stderr)
        self.write(self.a, 3, "three")
        self.assertEqual(notes(self.base / "a/vnodes/3/db"), ["one", "three"])
        wait_until(lambda: self.uring("restore", self.backup, "--check").exit_code == 0, "a backup")

    def test_a_restore_with_other_workers_vnodes_is_doubted(self):
        self.write(self.a, 0, "one")
        self.lose_b()
        fill(self.base / "b/vnodes", {"0/x": b"1"})
        self.assert_fails(Conflict, "the right backup: it has 0 of", self.join("b").__enter__)

    def test_vnodes_that_another_worker_has_backed_up_are_named(self):
        core_of(self.a)._resources.may_send_to = lambda lease: True  # as in 0.20.0
        self.lose_b(backup=None)
        self.restore("b/vnodes", "--worker", "b")
        self.assertIn("a, not b, wrote the backup of vnodes 2-3", self.warnings)

    def test_an_abandon_is_named_although_the_tenant_has_returned(self):
        self.lose_b()
        self.assertIn(
            "keeps the files of b for 30 days", self.uring("abandon", "b", "--yes").stderr
        )
        self.write(self.a, 3, "fresh")
        text = "vnode 3 began again without 1"
        wait_until(lambda: text in self.uring("restore", self.backup, "--check").stderr, text)
        result = self.uring("restore", self.backup, self.base / "b", "--worker", "b")
        self.assertEqual(result.exit_code, exit_codes.NOT_FOUND)
        self.assertIn("If it was abandoned", result.stderr)

    def test_a_worker_without_vnodes_has_nothing_to_restore(self):
        self.lose_b()
        state = ring_state_of(self.ring)
        runs = tuple((length, replace(it, owner=NOBODY)) for length, it in state.record.runs)
        ownerless = replace(state, record=replace(state.record, runs=runs))
        self.patch(command, "ring_state_of", lambda ring: ownerless)
        result = self.uring("restore", self.backup, self.base / "b", "--worker", "b")
        self.assertIn("has no vnodes to restore", result.stderr)

    def test_a_worker_of_a_lost_ring_gets_the_advice_to_restore_all_vnodes(self):
        self.lose_b()
        self.endpoint = self.enterContext(fresh_node()).endpoint
        result = self.uring("restore", self.backup, self.base / "b", "--worker", "b")
        self.assertIn("without --worker", result.stderr)

    def test_the_backup_of_another_ring_with_that_name_is_refused_for_a_worker(self):
        self.lose_b()
        header = json.loads((self.backup / "backup.json").read_text())
        (self.base / "other").mkdir()
        for change in ({"lineages": [-1]}, {"size": SIZE + 1}):
            (self.base / "other/backup.json").write_text(json.dumps(header | change))
            result = self.uring("restore", self.base / "other", self.base / "b", "--worker", "b")
            self.assertIn("the backup of another ring", result.stderr)
