"""Backups from time to time, to a directory."""

import io
import os
import subprocess
from pathlib import Path
from typing import Any

from attrs import evolve
from twisted.logger import Logger, LogLevel, formatEvent
from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.periodic_backups import HOUR, NOW, PeriodicTestCase
from tests.selection import slow
from tests.support.commands import put
from tests.support.node_harness import make_harness
from uring.core.diagnosis.findings import Kind
from uring.core.keyspace.state_machine import StateMachine
from uring.raft_node.backup import backup_file, directory, streaming
from uring.raft_node.backup.backup_file import BackupReader
from uring.raft_node.backup.directory import Archive, ArchiveError, Draft
from uring.raft_node.backup.schedule import RETRY_SECONDS
from uring.raft_node.members.member import MemberRecord
from uring.server.recovery.new_cluster import first_revision


class TurnTests(PeriodicTestCase):
    """When it is a node's turn."""

    @slow
    def test_first(self) -> None:
        """A node without any backup takes one soon after its start, and then one an interval."""
        self.pass_time(30)
        self.assertEqual(len(self.names()), 1)
        self.pass_time(HOUR - 60)
        self.assertEqual(len(self.names()), 1)
        self.pass_time(60)
        self.assertEqual(len(self.names()), 2)

    def test_shares(self) -> None:
        """Members take their turns one after the other, by their ids."""
        node, turns = self.harness.node, []
        node.context.members = {each: MemberRecord("a:1") for each in (5, 1, 9)}
        for node_id in (1, 5, 9):
            node.context.settings = evolve(node.context.settings, node_id=node_id)
            turns.append(round(self.periodic.scheduled() - NOW))
        node.context.settings = evolve(node.context.settings, node_id=1)
        self.assertEqual(turns, [0, -2400, -1200])

    def test_once_an_interval(self) -> None:
        """A node whose scheduled time is a fraction of a second makes one backup, not two."""
        context = self.harness.node.context
        self.pass_time(30)
        # The second of seven is scheduled 514.29 s after the hour, the third 1028.57 s after it.
        for scheduled, others in ((514, (0, 2, 3, 4, 5, 6)), (1028, (-1, 0, 2, 3, 4, 5))):
            context.members = {1: context.members[1]} | {
                each: MemberRecord("a:1") for each in others
            }
            self.wall = NOW + scheduled - 2.3 - self.harness.clock.seconds()
            before = self.harness.node.engine.measures.backups
            for _ in range(5):
                self.harness.clock.advance(1)
                self.harness.settle()
                self.work()
            self.assertEqual(self.harness.node.engine.measures.backups, before + 1, scheduled)

    def test_restart(self) -> None:
        """A node that starts again goes on with what is there; one that is overdue catches up."""
        self.pass_time(30)
        again = self.make(self.harness)
        self.periodic.stop()
        self.pass_time(60)
        self.assertEqual(len(self.names()), 1)
        assert again.last is not None
        self.assertEqual(again.last.name, self.names()[0])
        again.stop()
        self.harness.clock.advance(2.5 * HOUR)
        self.harness.settle()
        self.make(self.harness)
        self.pass_time(40)
        self.assertEqual(len(self.names()), 2)

    def test_clock_that_was_set_back(self) -> None:
        """Backups from the future are no reason to take none, and the new one stays."""
        self.keep = 1
        self.pass_time(30)
        self.wall -= 30 * 24 * HOUR
        before = self.names()
        self.periodic.stop()
        self.make(self.harness)
        self.pass_time(60)
        (left,) = self.names()
        self.assertNotEqual([left], before)

    @slow
    def test_clock_that_is_set_back_while_the_node_runs(self) -> None:
        """The next backup is made at once, and backups from the future are removed first."""
        self.pass_time(30)
        (future,) = self.names()
        self.wall -= 30 * 24 * HOUR
        self.harness.submit(put("a", "2"))
        self.pass_time(60)
        self.assertEqual(len(self.names()), 2)
        self.pass_time(2 * HOUR)
        self.assertEqual(len(self.names()), 3)
        self.assertNotIn(future, self.names())

    def test_stranger(self) -> None:
        """A node of no cluster has nothing to save."""
        harness = make_harness(self.mktemp(), bootstrap=False, node_id=2)
        self.addCleanup(harness.close)
        self.periodic.stop()
        self.make(harness)
        harness.clock.advance(100)
        self.assertEqual(self.thread.pending, 0)


class KeepingTests(PeriodicTestCase):
    """The files in the directory of backups."""

    def test_restorable(self) -> None:
        """Each file is a complete backup, which only its owner can read."""
        self.pass_time(30)
        (name,) = self.names()
        path = self.path / name
        self.assertEqual(path.stat().st_mode & 0o777, 0o600)
        reader = BackupReader(io.BytesIO(path.read_bytes()))
        list(reader.chunks())
        self.assertEqual(reader.manifest.cluster, "63" * 16)
        self.assertEqual(self.status()["last"], name)
        self.assertEqual(self.status()["last_bytes"], path.stat().st_size)
        self.assertEqual(self.harness.node.engine.measures.backups, 1)

    @slow
    def test_oldest_go(self) -> None:
        """The newest are kept, as many as was said; what others put there is not touched."""
        others = ["mine.backup", "uring-63636363-node2-20200101T000000Z-1.backup"]
        for name in others:
            (self.path / name).write_bytes(b"x")
        self.pass_time(6 * HOUR)
        own = [name for name in self.names() if name not in others]
        self.assertEqual(len(own), 3)
        self.assertIn(self.status()["last"], own)
        self.assertEqual(set(self.names()) - set(own), set(others))

    @slow
    def test_nothing_goes_for_a_damaged_one(self) -> None:
        """One that cannot be read again after it was written is removed, and all others stay."""
        self.keep = 1
        self.pass_time(30)
        before = self.names()
        write = Archive.write

        def damaged(self: Archive, draft: Draft, piece: bytes) -> None:
            write(self, draft, piece[:-1] + b"?")

        patch = self.patch(Archive, "write", damaged)
        self.pass_time(HOUR)
        self.assertEqual(self.names(), before)
        self.assertIn("cannot be", self.status()["problem"])
        self.assertEqual(self.harness.node.engine.measures.backup_failures, 1)
        patch.restore()
        self.pass_time(RETRY_SECONDS)
        self.assertIsNone(self.status()["problem"])
        self.assertNotEqual(self.names(), before)

    @slow
    def test_damage_in_the_middle_of_a_large_backup_is_found(self):
        self.patch(directory, "WRITE_BACK_BYTES", 1)
        self.pass_time(30)
        before = self.names()
        self.assertEqual(len(before), 1)
        write = Archive.write

        def damaged(archive, draft, piece):
            write(archive, draft, piece.replace(b"covered", b"Covered"))

        self.patch(Archive, "write", damaged)
        self.pass_time(HOUR)
        self.assertEqual(self.names(), before)
        self.assertIn("checksum is wrong", self.status()["problem"])

    def test_node_that_catches_up(self) -> None:
        """A node that lost its data replaces none of its backups until it has as much again."""
        newer = "uring-63636363-node1-20200101T000000Z-1000.backup"
        (self.path / newer).write_bytes(b"x")
        self.pass_time(30)
        self.assertEqual(self.names(), [newer])
        self.assertIn("catching up", self.status()["problem"])

    def test_removed_node(self) -> None:
        """A node that is no member any more takes no backups: they would all be the same."""
        self.harness.node.context.members = {2: MemberRecord("a:1")}
        self.pass_time(30)
        self.assertEqual(self.names(), [])
        self.assertIn("not a member", self.status()["problem"])

    def test_partial_one_of_a_process_that_ended(self) -> None:
        """A half-written file is removed by the next process."""
        (self.path / ".uring-63636363-node1-partial").write_bytes(b"half")
        self.pass_time(30)
        (name,) = self.names()
        self.assertTrue(name.endswith(".backup"))


class OtherClusterTests(PeriodicTestCase):
    """The directory has the backups of another cluster."""

    NAME = "uring-0a0b0c0d-node2-20260102T000000Z-7.backup"

    def setUp(self) -> None:
        super().setUp()
        self.others = [self.path / self.NAME, self.path / self.NAME.replace("0102", "0101")]
        for path in self.others:
            path.write_bytes(b"x")
        self.events: list[Any] = []
        self.harness.node.context.log = Logger(observer=self.events.append)

    def warnings(self) -> list[str]:
        texts = [formatEvent(each) for each in self.events if each["log_level"] == LogLevel.warn]
        return [text for text in texts if "backup" in text]

    def test_new_cluster_reports_them_until_they_are_moved_away(self) -> None:
        self.pass_time(200)
        other = {"cluster": "0a0b0c0d", "last": self.NAME, "replaced": False}
        self.assertEqual(list(self.status()["other_clusters"]), [other])
        (warning,) = self.warnings()
        self.assertIn(self.NAME, warning)
        self.assertIn(self.NAME, self.findings()[Kind.FOREIGN_BACKUPS].evidence[0])
        self.assertEqual(self.harness.node.engine.gauges()["backup_foreign_clusters"], 1)
        for path in self.others:
            path.unlink()
        self.pass_time(70)
        self.assertEqual((self.findings(), len(self.names())), ({}, 1))
        self.assertEqual(self.harness.node.engine.gauges()["backup_foreign_clusters"], 0)

    def test_the_printed_command_sets_only_their_files_aside(self):
        self.pass_time(200)
        subprocess.run(self.findings()[Kind.FOREIGN_BACKUPS].next[-1], shell=True, check=True)
        moved = {each.name for each in (self.path / "set-aside").iterdir()}
        self.assertEqual(moved, {each.name for each in self.others})
        self.pass_time(70)
        self.assertEqual(self.findings(), {})

    def test_restored_cluster_lists_them_without_a_finding(self) -> None:
        self.patch(StateMachine, "revision", lambda machine, state: first_revision(7, NOW))
        self.pass_time(30)
        self.assertEqual([each["replaced"] for each in self.status()["other_clusters"]], [True])
        self.assertEqual((self.findings(), self.warnings()), ({}, []))

    def test_other_nodes_and_invalid_names_are_no_other_cluster(self) -> None:
        self.others[0].rename(self.path / self.NAME.replace("0a0b0c0d", "63636363"))
        self.others[1].rename(self.path / self.NAME.replace("0102", "9999"))
        self.pass_time(30)
        self.assertEqual((self.findings(), len(self.names())), ({}, 3))


class FailureTests(PeriodicTestCase):
    """A failed backup is reported and repeated, and never stops the node."""

    def failed(self) -> str:
        self.pass_time(30)
        self.assertEqual(self.harness.stopped, [])
        self.assertEqual(list(self.harness.node.context.faults.values()), [])
        self.assertEqual(self.harness.node.backups.running, [])
        return str(self.status()["problem"])

    @slow
    def test_no_directory(self) -> None:
        """A directory that is not there is not made: a disk may not be mounted."""
        self.path.rmdir()
        self.assertIn("no such directory", self.failed())
        self.assertFalse(self.path.exists())
        self.path.mkdir()
        self.pass_time(RETRY_SECONDS + 20)
        self.assertEqual(len(self.names()), 1)
        self.assertIsNone(self.status()["problem"])

    def test_reserve(self) -> None:
        """A backup that would touch the reserve of its disk is not begun."""
        self.reserve = 1 << 60
        self.assertIn("make room", self.failed())
        self.assertEqual(self.names(), [])

    def test_reserve_is_reached_on_the_way(self) -> None:
        """One that gets there while it is written is given up, and removed."""
        check, looked = Archive.check_room, []

        def check_room(self: Archive, wanted: int) -> None:
            looked.append(wanted)
            if len(looked) > 1:
                raise ArchiveError("full")
            check(self, wanted)

        self.patch(Archive, "check_room", check_room)
        self.assertEqual(self.failed(), "full")
        self.assertEqual(self.names(), [])

    @slow
    def test_disk_that_hangs(self) -> None:
        """A directory that does not answer costs the attempt, and no other begins meanwhile."""
        self.harness.clock.advance(20)
        self.thread.run_one()  # what there is
        self.thread.run_one()  # which disk it is on
        self.thread.run_one()  # begun
        self.harness.background.run_one()  # the header is read, and not written yet
        self.assertEqual(self.thread.pending, 1)
        self.assertEqual(len(self.harness.node.backups.running), 1)
        self.harness.pass_time(streaming.PATIENCE_SECONDS + 2)
        self.assertIn("is not responding", self.status()["problem"])
        self.assertEqual(self.harness.node.backups.running, [])
        self.pass_time(RETRY_SECONDS + 10)
        self.assertEqual(len(self.names()), 1)

    def test_hang_in_any_step_is_reported_until_the_disk_answers(self) -> None:
        for steps in range(6):  # listing, beginning, three writes, and finishing
            self.wall += HOUR
            measures = self.harness.node.engine.measures
            backups, failures = measures.backups, measures.backup_failures
            self.harness.clock.advance(30)
            for _ in range(steps):
                self.thread.run_one()
                self.harness.settle()
            for seconds in (61, *[RETRY_SECONDS] * 3):
                self.harness.clock.advance(seconds)
                self.harness.settle()
                self.assertIn("is not responding", self.status()["problem"], steps)
            self.assertEqual(measures.backup_failures, failures + 4)
            self.assertLessEqual(self.thread.pending, 2)
            self.work()
            self.harness.clock.advance(RETRY_SECONDS)
            self.work()
            self.assertEqual((self.status()["problem"], measures.backups), (None, backups + 1))

    def test_old_backup_is_reported_while_a_slow_disk_makes_progress(self) -> None:
        self.pass_time(70)
        self.wall += 2 * HOUR + 60
        self.harness.clock.advance(1)
        self.assertIn("no backup was completed for 73", self.status()["problem"])
        self.work()
        self.assertIsNone(self.status()["problem"])

    def test_health_report_and_doctor_show_the_failure(self) -> None:
        self.assertEqual(self.findings(), {})
        self.path.rmdir()
        self.failed()
        self.assertIn("no such directory", self.findings()[Kind.FAILING_BACKUPS].text)

    def test_node_that_is_still_joining_reports_no_failure(self) -> None:
        harness = make_harness(self.mktemp(), bootstrap=False, node_id=2)
        self.addCleanup(harness.close)
        harness.node.context.directory.set_cluster_id(b"c" * 16)
        self.periodic.stop()
        self.make(harness)
        harness.clock.advance(3 * HOUR)
        self.work()
        self.assertIsNone(harness.node.engine.status()["backup"]["problem"])

    def test_state_replaced(self) -> None:
        """While a snapshot takes the state's place there is no backup, and afterwards there is."""
        self.harness.node.context.installing = True
        self.assertIn("not caught up", self.failed())
        self.harness.node.context.installing = False
        self.pass_time(20)
        self.assertEqual(len(self.names()), 1)

    def test_stopped(self) -> None:
        """A node that stops takes no notice of what its disk still says."""
        self.harness.clock.advance(20)
        self.thread.run_one()
        self.periodic.stop()
        self.work()
        self.assertEqual(self.harness.node.backups.running, [])
        self.assertIsNone(self.status()["problem"])


class ArchiveTests(SynchronousTestCase):
    """The directory alone."""

    def test_renamed_only_when_whole(self) -> None:
        """A backup that is cut off never gets its name."""
        path = Path(self.mktemp())
        path.mkdir()
        archive = Archive(path, "ab" * 16, 1, 2, 0)
        draft = archive.begin()
        archive.write(draft, backup_file.MAGIC)
        self.assertRaises(backup_file.BackupDamaged, archive.finish, draft)
        self.assertEqual(archive.kept(), [])
        draft.discard()
        self.assertEqual(os.listdir(path), [])

    def test_full_disk(self) -> None:
        """A discarded file is removed even if its last bytes cannot be written."""
        path = Path(self.mktemp())
        path.touch()
        draft = Draft(path, open("/dev/full", "r+b"))  # noqa: SIM115
        draft.file.write(b"x")
        self.assertRaises(OSError, draft.discard)
        self.assertFalse(path.exists())

    def test_abandoned(self) -> None:
        """The next backup to the same file removes what a killed process has left."""
        path = Path(self.mktemp())
        running, killed = Draft.beside(path), Draft.beside(path)
        os.utime(killed.path, (0, 0))
        again = Draft.beside(path)
        self.assertEqual([each.path.exists() for each in (running, killed)], [True, False])
        for draft in (running, killed, again):
            draft.discard()
