"""A node starts on a disk that is older than its backups."""

import shutil
import threading
from contextlib import closing

from attrs import evolve
from twisted.logger import Logger, formatEvent

from tests.selection import slow
from tests.server.printed_commands import OnlyNodeTestCase
from tests.support.waiting import until
from uring.core.diagnosis.diagnose import diagnose_from_node
from uring.raft_node.backup import hung_disk
from uring.raft_node.backup.backup_file import read_manifest
from uring.raft_node.members.member import MemberRecord
from uring.raft_node.store.directory import open_directory
from uring.server import later_backups
from uring.server.data_replacement import BEHIND


@slow
class SnapshotTests(OnlyNodeTestCase):
    async def setUp(self):
        super().setUp()
        self.backups = self.top / "the backups"
        self.backups.mkdir()
        await (await self.start()).stopService()
        shutil.copytree(self.data, self.top / "snapshot")
        self.options += [f"--backup-dir={self.backups}", "--backup-interval-s=1"]
        node = await self.start()
        self.revision = await self.put(node, "later")
        await until(
            lambda: any(
                read_manifest(each).revision == self.revision
                for each in self.backups.glob("*.backup")
            )
        )
        await node.stopService()
        self.data.rename(self.top / "original")
        (self.top / "snapshot").rename(self.data)

    async def assert_healthy_with_higher_tokens(self):
        node = await self.start()
        self.assertGreater(await self.put(node), self.revision)
        await until(lambda: node.engine.status()["backup"]["last"])
        found = diagnose_from_node(node.engine.status(), node.engine.cluster())
        self.assertEqual([each for each in found if "backup" in each.kind], [])

    async def test_every_start_is_refused_until_the_backup_is_restored(self):
        message = await self.refusal()
        self.assertEqual(await self.refusal(), message)
        self.run_printed(message, "uring restore")
        await self.assert_healthy_with_higher_tokens()

    async def test_the_old_disk_continues_after_the_printed_recovery(self):
        before = set(self.backups.iterdir())
        self.run_printed(await self.refusal(), "uring recover")
        await self.assert_healthy_with_higher_tokens()
        self.assertLess(before, set(self.backups.iterdir()))

    async def test_a_manual_backup_counts_and_is_named_beside_another_cluster(self):
        for each in sorted(self.backups.glob("*.backup")):
            each.rename(self.backups / "today")
        (self.backups / "uring-0a0b0c0d-node1-20260102T000000Z-7000.backup").touch()
        self.assertIn(f"uring restore '{self.backups}/today'", await self.refusal())

    async def test_a_refusal_lasts_while_the_folder_is_unreadable_but_not_after_a_recovery(self):
        await self.refusal()
        self.backups.rename(self.top / "unmounted")
        message = await self.refusal()
        self.assertIn("cannot be read now (No such file", message)
        self.run_printed(message, "uring recover")
        self.assertGreater(await self.put(await self.start()), self.revision)

    async def test_a_clone_starts_once_it_has_its_own_folder(self):
        await self.refusal()
        self.backups.rename(self.top / "the original's")
        self.backups.mkdir()
        await self.start()
        self.assertFalse((self.data / BEHIND).exists())

    async def test_a_node_whose_log_has_all_entries_starts(self):
        await (await self.start(self.top / "original")).stopService()

    def test_a_member_that_is_not_alone_may_lag_behind(self):
        settings = self.create().settings
        with closing(open_directory(self.data, 1)) as directory:
            lines = directory.state.member_addresses
            directory.state.member_addresses = lines | {2: MemberRecord("b:1").line()}
            later_backups.require_no_later_backup(settings, directory)
            directory.state.member_addresses = lines
            directory.identity = evolve(directory.identity, instance_id=b"a new disk's own")
            later_backups.require_no_later_backup(settings, directory)

    async def test_a_folder_that_hangs_is_reported_and_does_not_prevent_the_start(self):
        node = self.create()
        events, recovered = [], threading.Event()
        self.addCleanup(recovered.set)
        self.patch(later_backups, "_log", Logger(observer=events.append))
        self.patch(later_backups, "last_entries", lambda folder: recovered.wait())
        self.patch(hung_disk, "BRIEF_SECONDS", 0.01)
        node.startService()
        await node.wait_until_ready()
        self.assertIn("its disk is not responding", formatEvent(events[0]))
        await until(lambda: node.engine.status()["backup"]["other_copy"])
