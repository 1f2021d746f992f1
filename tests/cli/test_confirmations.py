"""A command that gives up a ring's data, or deletes everything, asks first, or needs ``--yes``."""

import json
import shlex
import time
from datetime import UTC, datetime

from click.testing import CliRunner
from twisted.trial.unittest import SynchronousTestCase
from websockets.sync.client import connect

from tests.cli.command_tree import NEED_NOT_ASK, all_commands
from tests.cli.ring_support import Terminal
from tests.client.ring_files.backups.support import RING, SIZE
from tests.client.ring_files.backups.worker_support import WorkerTestCase
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.cli import exit_codes
from uring.cli.main import main
from uring.cli.rings.orders import takeover
from uring.client.internal import ring_state_of
from uring.client.named_rings.errors import BackupError
from uring.client.ring_files.backups.shared.restoring import Reader

ASKS = {
    "del",
    "timers cancel-many",
    "ring abandon",
    "ring accept",
    "ring delete",
    "ring discard",
    "ring recover",
    "ring rollback",
    "ring size",
}
"""Each of these has a test in :class:`QuestionTests`."""
ONLY_DESCRIBES = {"recover"}
"""Without ``--yes``, these change nothing even on a terminal."""


class ClassificationTests(SynchronousTestCase):
    def test_each_command_is_classified_once(self):
        others = [name for names in NEED_NOT_ASK.values() for name in names.split(", ")]
        self.assertEqual(sorted(all_commands()), sorted([*ASKS, *ONLY_DESCRIBES, *others]))

    def test_exactly_the_commands_that_give_data_up_take_yes(self):
        commands = all_commands().items()
        found = {name for name, each in commands if any("--yes" in it.opts for it in each.params)}
        self.assertEqual(found, ASKS | ONLY_DESCRIBES)

    def test_each_command_that_asks_has_a_test(self):
        for name in ASKS:
            start = f"test_{name.replace(' ', '_').replace('-', '_')}_"
            self.assertTrue(any(each.startswith(start) for each in vars(QuestionTests)), name)


class QuestionTests(WorkerTestCase):
    """The worker "a" has all vnodes and a backup, and is stopped."""

    def setUp(self):
        super().setUp()
        with self.join("a") as a:
            self.write(a, 1, "one")

    def ring_data(self):
        """Return the ring's record, without the counter that each survey of the workers raises."""
        if not self.client.all_rings():
            return None
        state = ring_state_of(self.ring)
        discarded = [each.discarded for each in state.processes.values()]
        return state.record.runs, state.record.members, discarded

    def check_asks(self, line, read=None):
        """Check that ``line`` changes what ``read`` returns, but only with the user's consent."""
        read = read or self.ring_data
        words = ["-e", self.endpoint, *shlex.split(line)]
        before = read()
        script = CliRunner().invoke(main, words, input="y\n")
        self.assertEqual((script.exit_code, read()), (exit_codes.BAD_USE, before), script.output)
        self.assertIn("add --yes", script.stderr)
        declined = CliRunner().invoke(main, words, input=Terminal(b"\n"))
        self.assertEqual((declined.exit_code, read()), (exit_codes.FAILED, before), declined.output)
        self.assertIn("[y/N]", declined.stderr)
        agreed = CliRunner().invoke(main, [*words, "--yes"])
        wait_until(lambda: read() != before, f"a change after: {agreed.output}")

    def start(self, name):
        worker = self.enterContext(self.join(name))
        wait_until(lambda: ring_state_of(self.ring).processes[name].can_load, "a loader")
        return worker

    def start_for_rollback(self):
        """Return the arguments of a rollback of the vnode that has a write."""
        began = time.time()
        worker = self.start("a")
        self.assertTrue(self.ring.wait(WAIT_SECONDS))

        def has_ended_a_round():
            progress = Reader(str(self.backup), RING, None).backup.progress_of("a")
            return progress and sum(it.began > began for it in progress.passes.values()) == SIZE

        wait_until(has_ended_a_round, "a round of the backup", ignoring=BackupError)
        before = datetime.now(UTC).isoformat()
        self.write(worker, 1, "mistake")
        return f"--from {self.backup} --vnode 1 --before {before}"

    def mring_workers(self):
        return self.client.ring_handoffs()["nodes"]

    def add_dead_mring_worker(self):
        self.client.set_ring_size(2)
        with connect(f"ws://{self.endpoint}/uring") as socket:
            for name, ttl in ("x", 1), ("y", 600):
                about = {"node": name, "instance": name, "address": "127.0.0.1:1", "ttl": ttl}
                command = {"Join": {"rid": ttl, **about}}
                socket.send(json.dumps({"As": {"protocol": "MRing", "cmd": command}}))
                self.assertEqual(json.loads(socket.recv())["code"], 200)
        wait_until(lambda: not self.mring_workers()[0]["alive"], "the end of the lease")

    def test_del_of_all_keys_asks(self):
        self.client.put("key", "value")
        self.check_asks("del --prefix ''", lambda: self.client.get("key"))

    def test_timers_cancel_many_asks(self):
        timers = self.client.timers("mail")
        timers.set("one", after=3600)
        self.check_asks("timers cancel-many mail", lambda: timers.get("one") is None)

    def test_ring_abandon_asks(self):
        self.check_asks(f"ring abandon a --ring {RING}")

    def test_ring_abandon_asks_in_mring(self):
        self.add_dead_mring_worker()
        self.check_asks("ring abandon x", self.mring_workers)

    def test_ring_size_asks_before_it_stops_holding_a_dead_workers_vnodes(self):
        self.add_dead_mring_worker()
        self.check_asks("ring size --no-hold", self.mring_workers)

    def test_ring_size_does_not_ask_while_no_worker_is_dead(self):
        for words in ["2", "--no-hold"], ["--hold"], ["--no-hold"]:
            result = CliRunner().invoke(main, ["-e", self.endpoint, "ring", "size", *words])
            self.assertEqual(result.exit_code, 0, result.output)

    def test_ring_accept_asks(self):
        self.check_asks(f"ring accept a {'0' * 16} --ring {RING}")

    def test_ring_delete_asks(self):
        self.check_asks(f"ring delete --ring {RING}")

    def test_ring_recover_with_force_asks(self):
        self.ring.abandon("a")
        self.start("b")
        self.check_asks(f"ring recover --force --ring {RING}")

    def test_ring_recover_of_a_lost_worker_asks(self):
        self.start("b")
        self.check_asks(f"ring recover --from {self.backup} --lost a --ring {RING}")

    def test_ring_recover_of_everything_asks(self):
        self.patch(takeover, "silence_needed", lambda *_: 0)
        self.ring.delete()
        self.check_asks(f"ring recover --from {self.backup} --everything --ring {RING}")

    def test_ring_recover_with_an_empty_start_asks(self):
        self.uring("recover", "--from", self.backup, "--lost", "a", "--yes")
        self.check_asks(f"ring recover --start-empty --ring {RING}")

    def test_ring_rollback_asks(self):
        self.check_asks(f"ring rollback {self.start_for_rollback()} --ring {RING}")

    def test_ring_discard_asks(self):
        self.run_printed(f"uring ring rollback {self.start_for_rollback()}")
        wait_until(lambda: ring_state_of(self.ring).processes["a"].replaced, "the replaced files")
        self.check_asks(f"ring discard a --ring {RING}")
