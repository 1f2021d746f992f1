"""A command deletes or overwrites only what it names.

Each case creates a target among neighbours with similar names, and runs the command on the target.
"""

import json
import shlex
import time
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path
from tempfile import TemporaryDirectory

import click
from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.command_tree import NEED_NOT_ASK, all_commands
from tests.client.ring_files.backups.support import RING, SIZE
from tests.client.ring_files.backups.worker_support import WorkerTestCase
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli import exit_codes
from uring.cli.main import main
from uring.client import delete_op
from uring.client.internal import ring_state_of
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.shared.restoring import Reader
from uring.client.sync import Client
from uring.testing import fresh_node

NEIGHBOURS = ("ab", "a.b", "a-1", "b")
"""Their target is "a"."""
NESTED = (*NEIGHBOURS, "a/b")
RUN = "0123456789ab"
EXEMPT = {
    "it only reads the paths that it is given": "doctor",
    "it writes only the one file that it is given": "incident, ring plan",
    "it writes the keys of its source, as import does": "copy",
    "it names a member of the cluster, and deletes no data": "members remove",
    "it only adds to its folder, and refuses the data of another cluster": "up",
    "it names a whole data directory, and keeps that directory's data": "restore, recover",
    "it names a whole worker or ring, and first lists the vnodes that lose data": (
        "ring abandon, ring accept, ring discard, ring recover, ring size"
    ),
}


def destructive_commands():
    """Return the commands that can delete or overwrite data, or that can write to a path."""
    groups = "they only read the cluster", "they delete no data", "the workers hand their data over"
    harmless = {name for group in groups for name in NEED_NOT_ASK[group].split(", ")}
    commands = all_commands()
    return {
        name
        for name, command in commands.items()
        if name not in harmless or any(map(is_writable_path, command.params))
    }


def is_writable_path(parameter):
    kind = parameter.type
    if isinstance(kind, click.File):
        return "r" not in kind.mode
    return isinstance(kind, click.Path) and parameter.expose_value


def method_for(command):
    return f"test_{command.replace(' ', '_').replace('-', '_')}_keeps_"


class CompletenessTests(SynchronousTestCase):
    def test_each_command_that_deletes_or_overwrites_has_a_case_or_an_exemption(self):
        methods = [*vars(KeyTests), *vars(FileTests), *vars(RollbackTests)]
        uncovered = {
            name
            for name in destructive_commands()
            if not any(each.startswith(method_for(name)) for each in methods)
        }
        self.assertEqual(uncovered, {it for names in EXEMPT.values() for it in names.split(", ")})


class NodeTestCase(SynchronousTestCase):
    def setUp(self):
        self.endpoint = self.enterContext(fresh_node()).endpoint
        self.client = self.enterContext(Client(self.endpoint, timeout=WAIT_SECONDS))

    def uring(self, line, code=0, text=None):
        result = CliRunner().invoke(main, ["-e", self.endpoint, *shlex.split(line)], input=text)
        self.assertEqual(result.exit_code, code, result.output)
        return result.stdout


class KeyTests(NodeTestCase):
    def stored(self):
        return {item.key: item.value for item in self.client.keys("")}

    @contextmanager
    def keeping(self):
        """Check that the block changes none of the keys that exist when it begins."""
        before = self.stored()
        self.assertTrue(before)
        yield
        after = self.stored()
        self.assertEqual({key: after.get(key) for key in before}, before)

    def check(self, create, line, names=NESTED, text=None):
        """Check that ``line`` changes what ``create("a")`` has stored, and nothing else."""
        for name in names:
            create(name)
        with self.keeping():
            create("a")
            before = self.stored()
            self.uring(line, text=text)
            self.assertNotEqual(self.stored(), before)

    def wait_for_exit(self):
        wait_until(lambda: not any(it.lease for it in self.client.keys("")), "the worker's exit")

    def put(self, name):
        self.client.put(name, "old")

    def set_timer(self, name):
        self.client.timers("mail").set(name, after=3600)

    def add_item(self, name):
        self.client.assignments("bots").add(name)

    def test_put_keeps_other_keys(self):
        self.check(self.put, "put a new")

    def test_cas_keeps_other_keys(self):
        self.check(self.put, "cas a new --check old")

    def test_txn_keeps_other_keys(self):
        self.check(self.put, "txn", text=json.dumps({"then": [delete_op("a")]}))

    def test_import_keeps_other_keys(self):
        self.check(self.put, "import", text='{"key": "a", "value": "new"}')

    def test_del_keeps_other_keys(self):
        self.check(self.put, "del a")

    def test_del_keeps_the_keys_outside_its_prefix(self):
        self.check(lambda name: self.put(f"{name}/1"), "del --prefix a/", NEIGHBOURS)

    def test_lease_revoke_keeps_the_keys_of_other_leases(self):
        self.client.put("other", "old", lease=self.client.grant(3600))
        with self.keeping():
            lease = self.client.grant(3600)
            self.client.put("a", "old", lease=lease)
            self.uring(f"lease revoke {lease}")
        self.assertIsNone(self.client.get("a"))

    def test_locks_break_keeps_other_locks_and_data_under_the_locks_name(self):
        def hold(name):
            lease = self.client.grant(3600)
            self.client.put(f"{name}/{lease:016x}", "holder", lease=lease)

        self.put("a/data")
        self.check(hold, "locks break a")

    def test_schedules_remove_keeps_other_schedules(self):
        def create(name):
            with Client(self.endpoint, timeout=WAIT_SECONDS) as client:
                schedule = client.schedule(name, every=3600)
                schedule.start(lambda run: None)
                schedule.pause()
            self.wait_for_exit()

        self.check(create, "schedules remove a", NEIGHBOURS)

    def test_timers_set_keeps_other_timers(self):
        self.check(self.set_timer, "timers set mail a --after 2h")

    def test_timers_set_many_keeps_other_timers(self):
        self.check(self.set_timer, "timers set-many mail", text='{"a": {"after": "2h"}}')

    def test_timers_cancel_keeps_other_timers(self):
        self.check(self.set_timer, "timers cancel mail a")

    def test_timers_cancel_many_keeps_other_sets(self):
        def create(name):
            self.client.timers(name).set("one", after=3600)

        self.check(create, "timers cancel-many a --yes", NEIGHBOURS)

    def test_timers_keep_keeps_the_history_of_other_sets(self):
        def create(name):
            with Client(self.endpoint, timeout=WAIT_SECONDS) as client:
                timers = client.timers(name, keep=3600)
                timers.set("one", after=0)
                timers.run(lambda timer: timers.stop())
            self.wait_for_exit()

        self.check(create, "timers keep a 0", ["ab"])

    def test_assignments_add_keeps_other_items(self):
        self.check(self.add_item, "assignments add bots a --data 1")

    def test_assignments_remove_keeps_other_items(self):
        self.check(self.add_item, "assignments remove bots a")

    def test_ring_delete_keeps_other_rings(self):
        for name in ("a", *NEIGHBOURS):
            self.client.ring(name).create(2)
        self.uring("ring delete --ring a --yes")
        self.assertEqual({each["name"] for each in self.client.all_rings()}, set(NEIGHBOURS))

    def test_token_remove_keeps_other_tokens_of_the_same_name(self):
        admin = self.uring("--text token add a --role admin").strip()
        with Client(self.endpoint, token=admin, timeout=WAIT_SECONDS) as client:
            other = client.add_token("admin", "a")
            words = "-e", self.endpoint, "token", "remove", other["id"]
            result = CliRunner().invoke(main, words, env={"URING_TOKEN": admin})
            self.assertEqual(result.exit_code, 0, result.output)
            self.assertEqual([each["id"] for each in client.tokens()], [admin.partition(".")[0]])

    def test_bench_keeps_the_applications_keys_under_its_prefix(self):
        for key in ("app/price", "app/7", f"app/{RUN}/name", f"app/a/{RUN}/7", f"app/0{RUN}/7"):
            self.client.put(key, "xxx")
        self.client.put(f"app/{RUN}/8", "an application's value")
        self.client.put(f"app/{RUN}/9", b"\xff")
        before = self.stored()
        for prefix in ("app/", f"app/{RUN}/"):
            self.client.put(f"app/{RUN}/7", "xxx")
            self.assertEqual(self.uring(f"bench --clean --prefix {prefix}"), "1 keys removed\n")
        self.uring("bench --prefix app/ --clients 1 --count 5 --reads 0")
        self.assertEqual(self.stored(), before)


class FileTests(NodeTestCase):
    def setUp(self):
        super().setUp()
        self.folder = Path(self.enterContext(TemporaryDirectory()))
        self.file = self.folder / "notes"
        self.file.write_text("mine")

    def test_backup_keeps_a_file_that_is_no_backup(self):
        self.uring(f"backup {self.file}", exit_codes.BAD_USE)
        self.assertEqual(self.file.read_text(), "mine")

    def test_init_keeps_the_files_in_its_folder(self):
        words = ["init", "db1", "-d", str(self.folder), "--no-settings"]
        self.assertNotEqual(CliRunner().invoke(main, words).exit_code, 0)
        self.assertEqual(self.file.read_text(), "mine")


class RollbackTests(WorkerTestCase):
    """Two keys share a vnode.  Both have a newer file than the backup had at ``self.before``."""

    def setUp(self):
        super().setUp()
        worker = self.enterContext(self.join("a"))
        self.vnode = self.ring.number("ada")
        self.folder = self.base / f"a/vnodes/{self.vnode}"
        self.fill(worker, "old")
        began = time.time()

        def has_ended_a_round():
            progress = Reader(str(self.backup), RING, None).backup.progress_of("a")
            return progress and sum(it.began > began for it in progress.passes.values()) == SIZE

        wait_until(has_ended_a_round, "a round of the backup", ignoring=BackupError)
        wait_until(lambda: ring_state_of(self.ring).processes["a"].can_load, "a loader")
        self.before = datetime.now(UTC).isoformat()
        self.fill(worker, "new")

    def fill(self, worker, text):
        with worker.serving("ada"):
            self.folder.mkdir(exist_ok=True)
            for key in ("ada", "bob"):
                (self.folder / key).write_text(text)

    def texts(self):
        return [(self.folder / key).read_text() for key in ("ada", "bob")]

    def roll_back(self, *words):
        return self.uring(
            "rollback", "--from", self.backup, "--before", self.before, "--yes", *words
        )

    def test_ring_rollback_keeps_the_other_keys_of_a_keys_vnode(self):
        refused = self.roll_back("--key", "ada")
        self.assertEqual((refused.exit_code, self.texts()), (exit_codes.BAD_USE, ["new", "new"]))
        self.assertIn(f"--vnode {self.vnode}", refused.stderr)
        self.roll_back("--key", "ada", "--file", "ada")
        self.assertEqual(self.texts(), ["old", "new"])
        self.roll_back("--vnode", self.vnode)
        self.assertEqual(self.texts(), ["old", "old"])

    def test_ring_restore_keeps_the_files_in_its_target(self):
        self.assertNotEqual(self.uring("restore", self.backup, self.folder).exit_code, 0)
        self.assertEqual(self.texts(), ["new", "new"])
