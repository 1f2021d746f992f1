"""Nodes without data, with the options that ``uring init`` generates."""

import errno
import io
import os
import shutil
import sys
import threading
import time
from contextlib import closing
from pathlib import Path
from unittest import mock

from twisted.trial.unittest import TestCase

from contrib.cluster import free_ports
from tests.selection import slow
from tests.support.commands import put
from tests.support.waiting import TEST_SECONDS, until
from uring.cli.one_machine.empty_start import EmptyStart
from uring.cli.one_machine.folder import NodeFolder
from uring.core.engine.requests import write
from uring.core.keyspace.successor_revision import clock_revision
from uring.raft_node.backup import contents, hung_disk
from uring.raft_node.members.bootstrap import found_cluster
from uring.raft_node.store.directory import open_directory
from uring.raft_node.store.journal import Journal
from uring.server import process, service, startup_checks
from uring.server.embedded import EmbeddedNode, StartFailed
from uring.server.options import Options
from uring.server.recovery import empty_start


class Killed(Exception):
    pass


class EmptyStartTests(TestCase):
    timeout = TEST_SECONDS

    def setUp(self):
        self.path = Path(self.mktemp()).absolute()
        self.addresses = {n: f"127.0.0.1:{port}" for n, port in enumerate(free_ports(3), 1)}
        for node_id in self.addresses:
            (self.path / f"backups-{node_id}").mkdir(parents=True)

    def start(self, node_id=1, size=1, options=()):
        members = ",".join(f"{n}={self.addresses[n]}" for n in range(1, size + 1))
        node = EmbeddedNode(
            *(f"--id={node_id}", f"--endpoint={self.addresses[node_id]}", "--journal-mb=16"),
            f"--data-dir={self.path}/data-{node_id}",
            f"--backup-dir={self.path}/backups-{node_id}",
            *(f"--initial-cluster={members}", "--initial-wait-for-all", *options),
        )
        self.addCleanup(node.stopService)
        node.startService()
        return node

    def add_backup(self, node_id):
        (self.path / f"backups-{node_id}/old.backup").touch()

    async def next_revision(self, node):
        await node.wait_until_ready()
        (result,) = await write(node.engine, put("a", ""))
        return result.revision

    def assert_refused(self, pattern):
        with self.assertRaisesRegex(StartFailed, pattern):
            self.start()
        self.assertFalse((self.path / "data-1").exists())

    def test_a_single_node_creates_nothing_beside_backups(self):
        self.add_backup(1)
        self.assert_refused("uring restore .* --replace .* To start empty")

    def test_a_file_that_cannot_be_inspected_or_read_may_be_a_backup(self):
        file = self.path / "backups-1/today"
        file.touch()
        for owner, name in ((contents, "is_file"), (contents, "read_manifest")):
            with mock.patch.object(owner, name, side_effect=OSError(errno.EIO, "I/O error")):
                self.assert_refused("has backups")

    def test_the_public_status_of_a_non_member_lacks_the_first_tokens_hash(self):
        self.patch(sys, "orig_argv", ["twist", "uring"])
        node = self.start(2, size=2, options=[f"--initial-token={'1' * 16}:{'ab' * 32}"])
        self.assertNotIn("ab" * 32, str(node.engine.status()))

    def test_a_missing_backup_folder_may_be_on_an_unmounted_disk(self):
        (self.path / "backups-1").rmdir()
        self.assert_refused("mkdir -p")

    def hang(self, owner, name):
        """Make a function block for node 1's backups, until the returned event is set."""
        original = getattr(owner, name)
        recovered = threading.Event()
        self.addCleanup(recovered.set)

        def call(path, **options):
            if "backups-1" in str(path):
                self.assertIsNot(threading.current_thread(), threading.main_thread())
                recovered.wait()
            return original(path, **options)

        self.patch(hung_disk, "responsive", lambda folder: folder)
        self.patch(owner, name, call)
        self.patch(hung_disk, "BRIEF_SECONDS", 0.01)
        self.patch(hung_disk, "PATIENT_SECONDS", 0.01)
        self.patch(sys, "stderr", io.StringIO())
        return recovered

    def options(self):
        options = Options()
        options.parseOptions(["--bootstrap", f"--backup-dir={self.path}/backups-1"])
        return options

    def test_a_hung_share_is_only_a_warning_for_the_options(self):
        self.hang(hung_disk, "responsive")
        self.assertIn("not responding", "".join(self.options().warnings))

    def test_the_configuration_check_reports_a_hung_share(self):
        self.hang(startup_checks, "reachable")
        self.assertIn("not responding", startup_checks.backup_problem(self.options().settings))

    def test_a_stop_gives_up_on_a_hung_share_before_it_is_forced(self):
        waits = service.HAND_OVER_SECONDS + service.ARCHIVE_STOP_SECONDS
        self.assertLess(waits, process.STOP_SECONDS)

    def test_a_single_node_says_that_it_waits_for_a_hung_share_and_creates_nothing(self):
        self.hang(empty_start, "list_backups")
        self.assert_refused("not responding")
        self.assertRegex(sys.stderr.getvalue(), "waiting .*backups-1")

    def test_uring_up_does_not_start_empty_beside_a_hung_share(self):
        self.hang(contents, "list_backups")
        folder = self.path.absolute() / "uring-node"
        start = EmptyStart(NodeFolder(folder), folder, ["--", "true"])
        with mock.patch.dict(os.environ, URING_BACKUP_DIR=f"{self.path}/backups-1"):
            self.assertRaisesRegex(ValueError, "not responding", start.check)

    async def test_a_node_with_peers_objects_only_until_its_share_responds(self):
        recovered = self.hang(empty_start, "list_backups")
        objection = empty_start.look_for_objection(self.options().settings)
        self.assertIn("not responding", objection())
        recovered.set()
        await until(lambda: not objection())

    def test_an_unreadable_data_directory_is_not_said_to_have_no_data(self):
        self.add_backup(1)
        denied = PermissionError(13, "Permission denied")
        self.patch(empty_start, "exists", mock.Mock(side_effect=denied))
        self.assert_refused("Permission denied")

    def test_a_clock_that_was_never_set_is_refused(self):
        self.patch(empty_start, "time", mock.Mock(time=lambda: 60.0))
        self.assert_refused("clock")

    @slow
    async def test_a_node_starts_empty_beside_backups_once_the_check_is_off(self):
        self.add_backup(1)
        before = clock_revision(time.time())
        node = self.start(options=["--no-initial-check-backups"])
        self.assertGreater(await self.next_revision(node), before)

    @slow
    async def test_a_test_can_ask_for_revision_1_whatever_the_clock_says(self):
        self.patch(empty_start, "time", mock.Mock(time=lambda: 60.0))
        node = self.start(options=["--no-initial-from-clock"])
        self.assertEqual(await self.next_revision(node), 2)

    def test_the_printed_variable_turns_the_check_off_for_one_start_unless_it_is_empty(self):
        self.patch(sys, "orig_argv", ["twist", "uring"])
        for value, is_on in (("false", False), ("0", False), ("true", True), ("", True)):
            for words in ([], ["--initial-check-backups"]):
                options = Options()
                with mock.patch.dict(os.environ, URING_INITIAL_CHECK_BACKUPS=value):
                    options.parseOptions(words)
                self.assertIs(options.settings.initial_check_backups, is_on)
                self.assertNotIn("--no-", options.settings.command)

    @slow
    async def test_a_founder_that_is_killed_after_its_first_write_gives_no_low_token(self):
        original = Journal.write

        def write_and_die(*arguments):
            original(*arguments)
            raise Killed

        directory = open_directory(self.path / "data-1", 1, journal_bytes=16 << 20)
        with closing(directory), mock.patch.object(Journal, "write", write_and_die):
            self.assertRaises(Killed, found_cluster, directory, self.addresses[1], b"c" * 16, 5000)
        self.assertEqual(await self.next_revision(self.start()), 5001)

    @slow
    async def test_backups_of_another_node_keep_the_founder_waiting(self):
        self.add_backup(2)
        founder = self.start(1, size=2)
        self.start(2, size=2)
        await until(lambda: "uring restore" in str(founder.engine.status()["faults"]))

    @slow
    async def test_all_members_count_from_the_clock_and_the_founder_rejoins_beside_backups(self):
        before = clock_revision(time.time())
        nodes = [self.start(node_id, size=3) for node_id in (3, 2, 1)]
        for node in nodes:
            self.assertGreater(await self.next_revision(node), before)
        await until(lambda: all(len(x.engine.context.raft.conf_state.voters) == 3 for x in nodes))
        await nodes[-1].stopService()
        shutil.rmtree(self.path / "data-1")
        self.add_backup(1)
        await until(lambda: nodes[0].engine.context.raft.leader_id in (2, 3))
        await self.next_revision(nodes[0])
        await nodes[0].engine.remove_member(1)
        founder = self.start(1, size=3)
        await nodes[0].engine.add_member(1, self.addresses[1], as_learner=True)
        self.assertGreater(await self.next_revision(founder), before)
