"""Which clusters a restore or a recovery has replaced."""

import json
import os
import shutil
import time
from unittest import mock

import msgspec
from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.server.printed_commands import OnlyNodeTestCase
from tests.support.waiting import until
from uring.cli.main import main
from uring.core.keyspace.successor_revision import clock_revision
from uring.raft_node.backup import contents, schedule
from uring.raft_node.backup.backup_file import Manifest
from uring.raft_node.backup.replacement import has_replaced
from uring.raft_node.members.succession import Succession, has_record, marked
from uring.server.recovery import new_cluster, recover
from uring.server.recovery.recover import recover_node
from uring.server.recovery.restore import restore_file

NOW = 1_800_000_000.0


def cluster(at, restored=None, is_old_release=False):
    """Return the last backup of a cluster that began ``at`` some hour, and ran for half an hour."""
    began = NOW + 3600 * at
    record = Succession(at=0 if is_old_release else began)
    if restored is not None:
        record = restored.succession
        if not is_old_release:
            record = record.including(restored.cluster, restored.revision) | Succession(at=began)
    name = os.urandom(16) if is_old_release else marked(os.urandom(16))
    return Manifest(name.hex(), 1, 9, 1, clock_revision(began), began + 1800, "", succession=record)


def replaces(own, other):
    return has_replaced(own.cluster, own.revision, own.succession, other)


class JudgementTests(SynchronousTestCase):
    def test_an_empty_cluster_from_the_clock_has_replaced_nothing(self):
        for lost in (cluster(0), cluster(0, is_old_release=True)):
            self.assertFalse(replaces(cluster(1), lost))

    def test_a_restore_replaces_its_predecessors_and_their_other_restores_but_no_stranger(self):
        first = cluster(0)
        second = cluster(1, first)
        again = cluster(2, first)
        third = cluster(3, again)
        self.assertEqual(
            [replaces(third, each) for each in (first, second, again, cluster(0))],
            [True, True, True, False],
        )

    def test_a_cluster_that_still_makes_backups_was_only_copied(self):
        production = cluster(0)
        staging = cluster(1, production)
        later = msgspec.structs.replace(production, taken=staging.taken)
        self.assertFalse(replaces(staging, later))

    def test_a_successor_is_never_replaced_whatever_its_clock_says(self):
        second = cluster(5, cluster(4))
        self.assertFalse(replaces(second, cluster(1, second)))

    def test_restores_by_an_earlier_release_are_judged_by_their_revision(self):
        first = cluster(0)
        second = cluster(1, first, is_old_release=True)
        self.assertTrue(replaces(second, first))
        self.assertTrue(replaces(cluster(2, second), first))
        self.assertTrue(replaces(cluster(2, first), second))

    def test_a_folder_follows_only_recorded_successions_without_a_cycle(self):
        first = cluster(0)
        self.assertEqual(contents._replaced([first, cluster(1, first)]), {first.cluster})
        self.assertEqual(contents._replaced([first, cluster(1, is_old_release=True)]), set())
        twins = [msgspec.structs.replace(cluster(2, first), taken=NOW) for _ in range(2)]
        self.assertEqual(contents._replaced(twins), set())

    def test_a_malformed_id_has_no_record(self):
        self.assertEqual([has_record(each) for each in ("", "x", "00" * 16)], [False] * 3)


@slow
class FolderTests(OnlyNodeTestCase):
    def setUp(self):
        super().setUp()
        self.backups = self.top / "backups"
        self.backups.mkdir()
        self.options += [f"--backup-dir={self.backups}"]
        self.patch(schedule, "FIRST_SECONDS", 0)
        self.patch(schedule, "CHECK_SECONDS", 0.02)

    async def run_node(self):
        """Return the node's backup, and whether it has replaced each of the other clusters."""
        node = await self.start()
        await until(lambda: node.engine.status()["backup"]["last"])
        status = node.engine.status()["backup"]
        await node.stopService()
        return self.backups / status["last"], [it["replaced"] for it in status["other_clusters"]]

    def chosen(self):
        result = CliRunner().invoke(main, ["restore", str(self.backups), "--check", "--json"])
        return None if result.exit_code else self.backups / json.loads(result.stdout)["file"]

    def restore(self, file):
        restore_file(file, self.data, 1, "127.0.0.1:1", replace=True)

    async def test_an_empty_start_is_reported_until_a_restore_replaces_it(self):
        lost, _ = await self.run_node()
        shutil.rmtree(self.data)
        with mock.patch.dict(os.environ, URING_INITIAL_CHECK_BACKUPS="false"):
            self.assertEqual((await self.run_node())[1], [False])
        self.assertIsNone(self.chosen())
        self.restore(lost)
        newest, replaced = await self.run_node()
        self.assertEqual((replaced, self.chosen()), ([True, True], newest))

    async def test_the_folder_leads_through_a_restore_and_an_interrupted_recovery(self):
        first, _ = await self.run_node()
        shutil.rmtree(self.data)
        with mock.patch.object(new_cluster, "time", mock.Mock(time=lambda: time.time() - 60)):
            self.restore(first)
        self.assertEqual((await self.run_node())[1], [True])
        first.unlink()
        self.patch(recover, "copy_directory", lambda path: path)
        with mock.patch.object(new_cluster, "finish", side_effect=OSError("killed")):
            self.assertRaises(ValueError, recover_node, self.data, 1, None)
        recover_node(self.data, 1, None)
        newest, replaced = await self.run_node()
        self.assertEqual((replaced, self.chosen()), ([True], newest))

    async def test_a_recovery_replaces_the_cluster_that_it_began_with(self):
        await self.run_node()
        recover_node(self.data, 1, None)
        newest, replaced = await self.run_node()
        self.assertEqual((replaced, self.chosen()), ([True], newest))
