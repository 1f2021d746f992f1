"""Work moves only when all of its command's processes are gone, and they never outlive a lease."""

import os
import signal
from pathlib import Path
from subprocess import PIPE, Popen
from unittest.mock import patch

from tests.cli.work_support import FORKING, SLEEP, STUBBORN, WorkTestCase
from tests.platforms.features import needs_procfs, needs_witness
from tests.selection import slow
from tests.support.programs import is_alive, paused
from tests.support.waiting import WAIT_SECONDS
from uring.cli import command_under_lock
from uring.cli.child_guard import Guard
from uring.cli.command_job import CommandJob
from uring.cli.command_under_lock import BackgroundCommands
from uring.client.witness.program import seconds

GUARD = "uring.cli.child_guard"
NEVER = "1h"
DIES_AFTER_START = """
import os, subprocess
from uring.cli import command_under_lock, main
command_under_lock.Popen = lambda *a, **k: (subprocess.Popen(*a, **k), os.kill(os.getpid(), 9))
main.main()
"""


@slow
class ReleaseTests(WorkTestCase):
    def assertRestartsAlone(self, script):
        self.items.add("a", 1)
        self.work("items", script, "--kill-after=1s")
        self.wait_for("start")
        self.items.add("a", 2)
        self.wait_for("start", 2)

    def test_item_restarts_only_after_a_child_that_ignores_sigterm_is_killed(self):
        self.assertRestartsAlone(FORKING)

    @needs_procfs
    def test_child_in_its_own_process_group_is_killed_too(self):
        child = f"trap '' TERM; echo start >> $JOURNAL; {SLEEP}"
        self.assertRestartsAlone(f'timeout {NEVER} sh -c "{child}"; :')

    def test_processes_that_a_command_leaves_behind_are_stopped_gracefully(self):
        self.timers.set("a", every=1)
        child = f"trap 'sleep 0.2; note stopped; exit' TERM; echo; {SLEEP} & wait"
        self.work("timers", f"( ({child}) & ) | read -r line")
        self.wait_for("stopped", 2)

    def test_run_that_has_timed_out_is_retried_only_after_its_command_is_gone(self):
        self.timers.set("a", after=0)
        options = "--time-limit=1s", "--kill-after=2s", "--retries=9", "--backoff", "0", "0"
        self.work("timers", FORKING, *options)
        self.wait_for("start", 2)

    def test_scheduled_run_that_has_timed_out_keeps_the_next_one_waiting(self):
        script = f"trap 'sleep 3; exit' TERM; note start; {SLEEP} & wait"
        self.start("cron", "job", "1s", "--time-limit=1s", *self.shell(script))
        self.wait_for("start", 2)

    def assertHandsOver(self, number, *options):
        self.timers.set("a", after=0)
        first = self.work("timers", STUBBORN, "--kill-after=3s", f"--ttl={NEVER}", *options)
        self.wait_for("start")
        self.work("timers", STUBBORN)
        first.send_signal(number)
        self.wait_for("start", 2)
        self.assertEqual(first.process.wait(WAIT_SECONDS), 0)

    def test_shutdown_timeout_hands_a_run_over_after_its_command_is_gone(self):
        self.assertHandsOver(signal.SIGTERM, "--shutdown-timeout=0.1")

    def test_ctrl_c_hands_a_run_over_after_its_command_is_gone(self):
        # A shell starts a background job, such as this test, with SIGINT ignored.
        self.addCleanup(signal.signal, signal.SIGINT, signal.signal(signal.SIGINT, print))
        self.assertHandsOver(signal.SIGINT)

    def test_graceful_stop_may_take_longer_than_the_ttl(self):
        self.items.add("a")
        script = f"trap 'sleep 5; note done; exit' TERM; note start; {SLEEP} & wait"
        worker = self.work("items", script, "--ttl=4", f"--kill-after={NEVER}")
        self.wait_for("start")
        self.assertEqual(worker.stop(), 0)
        self.assertIn("done", self.notes())


@slow
class KilledWorkerTests(WorkTestCase):
    def setUp(self):
        super().setUp()
        self.items.add("a")

    @needs_witness
    def test_witness_revokes_the_lease_when_the_guard_has_killed_the_commands(self):
        first = self.work("items", FORKING, f"--ttl={NEVER}", "--kill-after=4s")
        self.wait_for("start")
        self.work("items", FORKING)
        first.kill()
        self.wait_for("start", 2)

    def test_command_can_write_a_last_checkpoint_and_its_file_is_removed(self):
        last = "save last; note stopped; exit"
        script = f"trap '{last}' TERM; note $URING_CHECKPOINT_FILE; {SLEEP} & wait"
        worker = self.work("items", script, f"--ttl={NEVER}", f"--kill-after={NEVER}")
        (path,) = self.wait_until(self.notes)
        worker.kill()
        self.wait_for("stopped")
        self.wait_until(lambda: not Path(path).parent.exists())

    @needs_procfs
    def test_one_guard_serves_all_commands_and_is_replaced_if_it_is_killed(self):
        self.items.add("b")
        worker = self.work("items", f"note start; {SLEEP}")
        self.wait_for("start", 2)
        (guard,) = self.processes(GUARD)
        guard.kill()
        (new,) = self.wait_until(lambda: [it for it in self.processes(GUARD) if it != guard])
        self.wait_until(lambda: new.status() == "sleeping" and _ignores_sigterm(new.pid))
        worker.kill()
        self.wait_until_no_command_runs()

    @needs_procfs
    def test_guard_finds_a_command_whose_pid_it_was_not_told(self):
        self.command[1:3] = ["-c", DIES_AFTER_START]
        worker = self.work("items", STUBBORN)
        self.assertEqual(worker.process.wait(WAIT_SECONDS), -signal.SIGKILL)
        self.wait_until(lambda: not self.processes())

    def test_guard_shortens_the_grace_period_if_the_lease_is_nearly_over(self):
        script = f"trap 'sleep 3; echo late' TERM; echo; {SLEEP} & wait"
        with self.assertRaises(RuntimeError), Guard(WAIT_SECONDS, has_sessions=True) as guard:
            child = self.enterContext(
                Popen(["sh", "-c", script], stdout=PIPE, start_new_session=True)
            )
            child.stdout.readline()
            guard.set_deadline(child.pid, seconds() + 1)
            raise RuntimeError("closes the guard's pipe, like a crash")
        self.assertEqual(child.stdout.read(), b"")


def _ignores_sigterm(pid):
    status = Path(f"/proc/{pid}/status").read_text()
    return int(status.split("SigIgn:")[1].split()[0], 16) >> (signal.SIGTERM - 1) & 1


@slow
class LostLeaseTests(WorkTestCase):
    """A command that needs five seconds to stop does not get them, for any way to run one."""

    SCRIPT = f"trap 'sleep 5; note late' TERM; note start; {SLEEP} & wait"
    COMMANDS = (
        ("lock", "job"),
        ("elect", "boss", "me"),
        ("cron", "job", "1s"),
        ("work", "items", "feeds"),
        ("work", "partitions", "parts", "--count=1"),
        ("work", "timers", "feeds"),
    )

    def start_all(self, ttl):
        self.items.add("a")
        self.timers.set("b", after=0)
        self.workers = [
            self.start(*words, f"--ttl={ttl}", *self.shell(self.SCRIPT), SHARE=words[0])
            for words in self.COMMANDS
        ]
        self.wait_for("start", len(self.COMMANDS))
        return [each for each in self.processes("sh") if each.cmdline()[0] == "sh"]

    def assertKilledEarly(self, shells):
        self.wait_until(lambda: not any(is_alive(each.pid) for each in shells))
        self.assertNotIn("late", self.notes())

    def test_commands_are_killed_before_the_lease_can_expire(self):
        shells = self.start_all(ttl=4)
        with self.node.unreachable():
            self.assertKilledEarly(shells)

    def test_guard_kills_the_commands_of_a_paused_process(self):
        shells = self.start_all(ttl=4)
        with paused(*(each.pid for each in self.workers)):
            self.assertKilledEarly(shells)

    def test_commands_are_killed_soon_after_their_key_is_deleted(self):
        """The lease itself stays valid."""
        shells = self.start_all(ttl=20)
        for each in self.client.keys(""):
            if each.lease:
                self.client.delete(each.key)
        self.assertKilledEarly(shells)


@slow
class OutdatedDeadlineTests(WorkTestCase):
    """After a pause, the guard may have missed a renewal that kept the lease valid."""

    def test_run_that_the_guard_has_killed_is_repeated_instead_of_failing(self):
        real, tokens = command_under_lock._kill_time, []

        def kill_time(holder, ttl):
            tokens.append(holder.token)
            is_outdated = holder.token == tokens[0] and self.notes()
            return seconds() if is_outdated else real(holder, ttl)

        self.patch(command_under_lock, "_kill_time", kill_time)
        script = f'note start; [ $(wc -l < "$JOURNAL") -gt 1 ] || {SLEEP}; note done'
        commands = BackgroundCommands(self.shell(script)[1:], ttl=10, kill_after=1)
        with patch.dict(os.environ, JOURNAL=str(self.log)), commands.guard:
            self.timers.set("a", after=0)
            self.timers.start(CommandJob("sh", commands.run, keep_output=False).attempt)
            self.wait_for("done")
            self.timers.stop()
        self.assertEqual(self.notes(), ["start", "start", "done"])
