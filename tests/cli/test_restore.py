"""What ``uring restore`` says about a backup before it restores it."""

import json
import os
from itertools import count
from pathlib import Path

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.commands import put
from tests.support.node_harness import make_harness
from uring.cli.main import main


class RestoreTests(SynchronousTestCase):
    def setUp(self):
        self.folder, self.hours = Path(self.mktemp()), count(1)
        self.folder.mkdir()

    def backup(self, name, keys, cluster=b"a"):
        """Write a backup that is an hour newer than the previous one."""
        harness, taken = make_harness(self.mktemp()), 3600.0 * next(self.hours)
        self.addCleanup(harness.close)
        harness.settle()
        for number in range(keys):
            harness.submit(put(f"key {number}", "value"))
        harness.settle()
        harness.node.context.facts = lambda: {"wall_time": taken}
        harness.node.context.directory.set_cluster_id(cluster * 16, replace=True)
        source, pieces = harness.node.engine.begin_backup(), []
        while not pieces or pieces[-1]:
            source.next(pieces.append)
            harness.background.run_all()
        (self.folder / name).write_bytes(b"".join(pieces))
        return self.folder / name

    def restore(self, file, *options):
        result = CliRunner().invoke(main, ["restore", str(file), *(options or ["--check"])])
        self.assertEqual(result.exit_code, 0, result.output)
        return result

    def place(self):
        return "--id=1", "--advertise=a:1", f"--data-dir={self.mktemp()}"

    def test_contents_are_shown_before_the_result(self):
        result = self.restore(self.backup("a.backup", 3), "--text", *self.place())
        first, last = result.stdout.splitlines()
        self.assertIn("3 keys of cluster 61616161, backed up by node 1 at 19", first)
        self.assertIn("restored from a backup of cluster", last)

    @slow
    def test_restore_warns_that_the_tokens_are_those_of_the_backup(self):
        (warning,) = self.restore(self.backup("a.backup", 3), *self.place()).stderr.splitlines()
        self.assertIn("access tokens", warning)

    @slow
    def test_data_behind_the_link_of_systemd_must_be_moved_away(self):
        file = self.backup("a.backup", 3)
        link = self.folder / "uring"
        private = self.folder / "private" / "uring"
        options = "--id=1", "--advertise=a:1", f"--data-dir={link}"
        private.mkdir(parents=True)
        link.symlink_to("private/uring")
        self.restore(file, *options)

        link.rename(self.folder / "moved")
        refused = CliRunner().invoke(main, ["restore", str(file), *options])
        self.assertNotEqual(refused.exit_code, 0)
        self.assertIn(f"{private} still has a node's data", refused.stderr)
        self.assertFalse(link.exists())

        link.symlink_to("private/uring")
        private.rename(self.folder / "old")
        self.restore(file, *options)
        self.assertTrue((private / "journal").exists())

    def test_json_has_the_keys_and_the_time(self):
        shown = json.loads(self.restore(self.backup("a.backup", 3), "--check", "--json").stdout)
        self.assertEqual((shown["keys"], shown["taken"]), (3, 3600))

    @slow
    def test_warning_for_an_empty_backup_names_the_newest_fuller_one(self):
        self.backup("older.backup", 5)
        self.backup("good.backup", 1)
        damaged = self.backup("damaged.backup", 9)
        damaged.write_bytes(damaged.read_bytes()[:-1])
        self.backup("also-empty.backup", 0, b"b")
        (self.folder / "notes").write_text("not a backup")
        os.mkfifo(self.folder / "pipe")
        for cluster in (b"a", b"b"):
            empty = self.backup("empty.backup", 0, cluster)
            for options in (["--check"], self.place()):
                warning = self.restore(empty, *options).stderr
                self.assertIn(f"is empty, unlike {self.folder.resolve()}/good.backup: 1", warning)

    def test_few_keys_beside_a_much_fuller_cluster_get_a_warning(self):
        self.backup("good.backup", 5)
        self.assertIn("far fewer keys", self.restore(self.backup("new.backup", 2, b"b")).stderr)

    @slow
    def test_ordinary_choices_get_no_warning(self):
        self.assertEqual(self.restore(self.backup("empty.backup", 0)).stderr, "")
        files = [self.backup("old", 3), self.backup("new", 7), self.backup("restored", 6, b"b")]
        self.assertEqual([self.restore(each).stderr for each in files], [""] * 3)

    @slow
    def test_backup_is_restored_from_a_pipe(self):
        reading, writing = os.pipe()
        self.addCleanup(os.close, reading)
        with open(writing, "wb") as pipe:
            pipe.write(self.backup("a.backup", 1).read_bytes())
        self.assertIn(
            "restored", self.restore(f"/dev/fd/{reading}", "--text", *self.place()).stdout
        )
