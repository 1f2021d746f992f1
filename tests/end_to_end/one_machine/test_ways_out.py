"""The commands that refusals and the doctor print lead to a healthy service."""

import json
import os
import re
import shutil
import sys
from pathlib import Path

from twisted.trial.unittest import SkipTest

from tests.end_to_end.one_machine.base import IDLE, UP, UpTestCase
from tests.selection import slow
from tests.support.programs import python
from tests.support.waiting import wait_until
from uring.cli.one_machine.backup_folder import MARK
from uring.core.auth.tokens import new_id_and_secret

URING = python("-m", "uring")


class WayOutTestCase(UpTestCase):
    def setUp(self):
        super().setUp()
        self.environment["PATH"] = f"{Path(sys.executable).parent}:{self.environment['PATH']}"
        self.backups = self.folder / "backup disk"

    def enable_backups(self):
        self.backups.mkdir()
        self.environment |= {"URING_BACKUP_DIR": str(self.backups), "URING_BACKUP_INTERVAL_S": "1"}

    def shell(self, command):
        done = self.complete("sh", "-c", command)
        self.assertEqual(done.returncode, 0, done.stdout + done.stderr)
        return done

    def store_key(self):
        up = self.start("sh", "-c", "uring put key kept && echo started && exec sleep 900")
        up.wait_for("started")
        earlier = set(self.backups.glob("*.backup"))
        # The first new backup may have begun before the write.
        wait_until(lambda: len(set(self.backups.glob("*.backup")) - earlier) > 1)
        up.stop()

    def way(self, refused, purpose):
        self.assertFails(refused, 6, "Nothing was changed")
        return re.search(f"{purpose}.*:\n    (.*)", refused.stderr)[1]

    def doctor(self):
        return json.loads(self.complete(*URING, "doctor", "--json").stdout)


@slow
class WayOutTests(WayOutTestCase):
    def test_unmounted_disks_are_refused_and_each_way_out_works(self):
        self.enable_backups()
        self.data = self.folder / "data disk/uring-node"
        self.environment["URING_NODE_DIR"] = str(self.data)
        self.store_key()
        shutil.rmtree(self.data)
        unmounted = self.backups.rename(self.folder / "unmounted")
        self.backups.mkdir()
        refused = self.complete(*UP, "--", "true")
        self.assertFalse(self.data.exists())
        self.assertEqual(self.complete(*UP, "--", "true").stderr, refused.stderr)
        unmounted.rename(self.backups)
        self.shell(self.way(refused, "If the data is lost"))
        self.assertIn("kept", self.shell("uring up -- uring get key").stdout)

        shutil.rmtree(self.data / "node")
        self.shell(self.way(self.complete(*UP, "--", "true"), "To start an empty node"))
        self.start(*IDLE).wait_for("started")
        wait_until(lambda: list(self.backups.glob("*.backup")))
        report = self.doctor()
        self.assertEqual((report["findings"], report["notices"]), ([], []))

    def test_without_the_variable_a_service_is_refused_until_its_backup_is_restored(self):
        self.enable_backups()
        self.store_key()
        shutil.rmtree(self.data)
        self.shell(self.way(self.complete(*UP, "--", "true"), "If the data is lost"))
        self.assertIn("kept", self.shell("uring up -- uring get key").stdout)

    def token(self, *options):
        words = ["uring up", *options, "-- uring lock L -- printenv URING_LOCK_TOKEN"]
        return int(self.shell(" ".join(words)).stdout)

    def assertRefusedUntilRecovered(self, last_token):
        for _ in range(2):  # a supervisor tries again
            refused = self.complete(*UP, "--", "true")
            self.assertFails(refused, 6, "a later cluster has run here")
        self.shell(re.search('"(uring recover .*?)"', refused.stderr)[1])
        self.assertGreater(self.token(), last_token)

    def test_a_disk_that_returns_after_an_empty_start_is_refused_until_it_is_recovered(self):
        disk = self.folder / "disk"
        self.environment["URING_NODE_DIR"] = "disk/node"
        self.shell("uring up -- uring put key kept")
        original = disk.rename(self.folder / "original")
        later = self.token("--allow-empty")
        disk.rename(self.folder / "later")
        original.rename(disk)
        self.assertRefusedUntilRecovered(later)
        self.assertIn("kept", self.shell("uring up -- uring get key").stdout)

    def test_a_linked_disk_that_returns_after_a_restore_is_refused_until_it_is_recovered(self):
        disk = self.folder / "disk"
        (self.folder / "original").mkdir()
        disk.symlink_to("original")
        self.environment["URING_NODE_DIR"] = "disk/node"
        self.shell("uring up -- uring backup a.backup")
        disk.unlink()
        self.shell("uring restore a.backup --replace")
        later = self.token()
        disk.rename(self.folder / "later")
        disk.symlink_to("original")
        self.assertRefusedUntilRecovered(later)

    def test_a_cluster_is_accepted_if_it_is_new_to_the_folder_or_has_the_highest_tokens(self):
        self.token("-d first")
        self.token("-d second --allow-empty")
        self.shell("mv second later && mv first second")
        self.token("-d second")
        self.shell("mv second first && mv later second")
        self.token("-d second")

    def test_a_new_release_is_refused_and_the_way_out_leads_to_the_earlier_data(self):
        current = self.folder / "current"
        for release in ("1", "2"):
            (self.folder / release).mkdir()
        current.symlink_to("1")
        self.shell("uring up -d current/state -- uring put key kept")
        current.unlink()
        current.symlink_to("2")
        refused = self.complete(*UP, "-d", "current/state/", "--", "uring", "get", "key")
        self.assertIn("kept", self.shell(self.way(refused, "To continue with that data")).stdout)
        self.assertFalse((self.folder / "2/state").exists())

    def test_the_doctor_has_a_notice_for_a_service_without_backups(self):
        self.start(*IDLE).wait_for("started")
        report = self.doctor()
        self.assertTrue(report["healthy"])
        self.assertIn("makes no backups", report["notices"][0]["text"])

    def test_the_doctor_shows_that_a_stopped_service_is_behind_its_backups(self):
        self.enable_backups()
        self.environment["URING_NODE_DIR"] = str(self.data)
        self.shell("uring up -- true")
        snapshot = shutil.copytree(self.data, self.folder / "snapshot")
        self.shell("uring up -- uring backup 'backup disk/a.backup'")
        shutil.rmtree(self.data)
        snapshot.rename(self.data)
        refused = self.complete(*UP, "--", "true")
        self.assertFails(refused, 6, "repeat fencing tokens")
        del self.environment["URING_BACKUP_DIR"]
        (finding,) = self.doctor()["findings"]
        self.assertIn(finding["text"], refused.stderr)
        self.assertIn(f"uring restore '{self.backups}' ", str(finding["next"]).replace("\\", ""))
        self.shell(re.search('"(uring recover .*?)"', " ".join(finding["next"]))[1])
        self.assertFails(self.complete(*URING, "doctor"), 4, "is not running; start it")

    def test_replaced_files_end_the_service_at_once_and_the_doctor_says_why_meanwhile(self):
        self.enable_backups()
        self.environment["URING_NODE_DIR"] = str(self.data)
        lingering = "trap '' TERM; echo started; until test -e done; do sleep 0.1; done"
        up = self.start("sh", "-c", lingering)
        up.wait_for("started")
        journal = self.data / "node/journal"
        shutil.copy(journal, self.folder / "copy")
        (self.folder / "copy").rename(journal)
        up.wait_for("stopping the command")
        self.assertEqual(up.output.count("restarting it"), 1)
        del self.environment["URING_BACKUP_DIR"]
        (finding,) = self.doctor()["findings"]
        self.assertIn("files were replaced", finding["text"])
        self.assertIn(f"uring restore '{self.backups}", " ".join(finding["next"]))
        (self.folder / "done").touch()
        self.assertEqual(up.wait(), 6)

    def test_data_that_does_not_know_the_token_is_first_suspected_to_be_another_nodes(self):
        self.environment["URING_NODE_DIR"] = str(self.data)
        self.shell("uring up -- uring token add app --preset jobs --prefix app/")
        (self.data / "token").write_text(".".join(new_id_and_secret()))
        refused = self.complete(*UP, "--", "true")
        self.assertFails(refused, 6, "may be another node's data")
        self.shell(re.search('put it back.*uring restore.*"(rm .*)"', refused.stderr)[1])
        self.shell("uring up -- true")

    def test_a_backup_folder_is_remembered_at_the_start_and_if_it_is_created_later(self):
        self.enable_backups()
        self.complete(*UP, "--", "true", URING_BACKUP_INTERVAL_S="3600")
        self.assertTrue((self.backups / MARK).exists())
        shutil.rmtree(self.backups)
        self.start(*IDLE).wait_for("started")
        self.backups.mkdir()
        wait_until((self.backups / MARK).exists)

    def test_the_option_needs_a_command(self):
        self.assertFails(self.complete(*UP, "--allow-empty"), 2, "needs a command")


@slow
class PermissionTests(WayOutTestCase):
    def setUp(self):
        super().setUp()
        self.wrapper = ()
        if os.geteuid() == 0:
            self.wrapper = ("setpriv", "--bounding-set=-dac_override,-dac_read_search")
            if not shutil.which("setpriv") or self.complete(*self.wrapper, "true").returncode:
                raise SkipTest("root cannot give up its access to all files")

    def denied(self, *words, **variables):
        done = self.complete(*self.wrapper, *URING, *words, URING_TIMEOUT="0.1", **variables)
        self.assertNotEqual(done.returncode, 0)
        self.assertRegex(done.stdout + done.stderr, "Permission denied|cannot read")
        self.assertNotRegex(done.stdout + done.stderr, "no data|does not exist|Traceback")
        return done

    def test_an_unreadable_folder_is_never_taken_for_an_empty_one(self):
        self.enable_backups()
        self.data = self.folder / "state/uring-node"
        named = {"URING_NODE_DIR": str(self.data)}
        backup = self.backups / "a.backup"
        self.complete(*UP, "--", *URING, "backup", backup, **named)
        for closed in (self.data, self.data.parent):
            closed.chmod(0)
            self.addCleanup(closed.chmod, 0o700)
        self.denied("get", "key")
        self.denied("restore", backup, **named)
        self.denied("restore", self.data / "a.backup", "--check")
        self.denied("doctor", "--", "-e", "127.0.0.1:1", "-d", self.data / "node")
        self.denied("up", "--", "true", **named)
        self.data.parent.chmod(0o700)
        refused = self.denied("up", "-d", self.data, "--", "true")
        self.shell(refused.stderr.splitlines()[-1])
        done = self.complete(*self.wrapper, *UP, "--", "true", **named)
        self.assertEqual(done.returncode, 0, done.stderr)
        backup.chmod(0)
        self.assertNotIn("no intact", self.denied("restore", self.backups, "--check").stderr)
