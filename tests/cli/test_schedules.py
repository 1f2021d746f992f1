"""uring cron and uring schedules, and what the doctor and the metrics say of them."""

import json
import shutil
import signal
import subprocess
from pathlib import Path
from urllib.request import urlopen

from twisted.trial.unittest import SkipTest

from tests.cli.base import CommandTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS


@slow
class CronTests(CommandTestCase):
    def test_time_limit(self):
        """The command is stopped, its run has failed, and the doctor says why."""
        self.cron("@yearly", f"echo $$ >> {self.log}; exec sleep 600", "--time-limit=300ms")
        self.wait_until(self.client.all_schedules)
        self.uring("schedules", "run", "job")
        self.wait_until(lambda: self.client.all_schedules()[0]["last"])
        self.assertIn("hanging job", self.uring("--text", "doctor", code=8))
        self.assertIn("hanging, failed", self.uring("--text", "schedules"))
        for pid in self.log.read_text().split()[2:]:
            self.wait_until(lambda pid=pid: not Path("/proc", pid).exists())

    def test_keep_output_stores_the_end_and_still_prints_everything(self):
        script = r"seq 5000; sleep 0.2; printf 'disk \033[2Jfull\377\n' >&2; sleep 5 & exit 3"
        command = [*self.command, "cron", "job", "@yearly", "--keep-output", "sh", "--", "-c"]
        with self.log.open("wb") as log:
            process = subprocess.Popen([*command, script], stdout=log, stderr=subprocess.PIPE)
        self.addCleanup(process.wait)
        self.addCleanup(process.kill)
        self.wait_until(self.client.all_schedules)
        self.client.schedule("job").trigger()
        self.wait_until(lambda: self.client.all_schedules()[0]["last"])
        process.terminate()
        self.assertIn(b"disk \x1b[2Jfull\xff\n", process.communicate(timeout=WAIT_SECONDS)[1])
        self.assertEqual(self.log.read_text().split(), [str(each) for each in range(1, 5001)])
        (attempt,) = self.client.schedule("job").history()
        self.assertEqual(attempt.error, "CommandFailed: sh failed with exit code 3")
        shown = self.uring("--text", "schedules", "show", "job")
        self.assertIn("\n  5000\n", shown)
        self.assertIn(r"disk \x1b[2Jfull", shown)
        self.assertNotIn("\n  1000\n", shown)

    def test_max_attempts(self):
        """A command that ends its process is not repeated for ever."""
        first = self.cron("@yearly", "kill -KILL $PPID", "--max-attempts=1", "--ttl=2")
        self.wait_until(self.client.all_schedules)
        self.uring("schedules", "run", "job")
        first.wait(WAIT_SECONDS)
        self.cron("@yearly", "true", "--max-attempts=1")
        self.wait_until(lambda: self.client.all_schedules()[0]["last"])
        self.assertIn("given up", self.uring("--text", "schedules", "show", "job"))
        self.assertEqual(len(self.log.read_text().splitlines()), 1)

    def test_killed_and_stopped(self):
        """SIGKILL repeats the run in another process; SIGTERM waits for the command."""
        first = self.cron("@yearly", "sleep 60")
        self.wait_until(self.client.all_schedules)
        self.uring("schedules", "run", "job")
        self.wait_until(self.log.read_text)
        self.assertNotIn("/run/", self.uring("export"))
        second = self.cron("@yearly", "sleep 1")
        first.kill()
        self.wait_until(lambda: len(self.log.read_text().split()) == 4)
        second.send_signal(signal.SIGTERM)
        self.assertEqual(second.wait(WAIT_SECONDS), 0)
        one, due, two, again = self.log.read_text().split()
        self.assertEqual((one, two, due), ("1", "2", again))
        history = json.loads(self.uring("--json", "schedules", "show", "job"))
        self.assertEqual([each["error"] is None for each in history], [True, False])

    def test_failed_and_overdue(self):
        process = self.cron("0.2", "exit 3")
        self.wait_until(lambda: any(each["last"] for each in self.client.all_schedules()))
        process.terminate()
        process.wait(WAIT_SECONDS)
        state = json.loads(self.client.get("schedules/live/state/job"))
        state["next"] -= 60_000
        self.client.put("schedules/live/state/job", json.dumps(state))
        self.assertGreaterEqual(json.loads(self.uring("--json", "schedules"))[0]["overdue"], 50)
        report = self.uring("doctor", code=8)
        self.assertIn("no process runs it", report)
        self.assertIn("exit code 3", report)
        with urlopen(f"http://{self.node.endpoint}/metrics") as answer:
            self.assertIn(b'uring_schedule_failed{name="job"} 1', answer.read())
        self.uring("schedules", "pause", "job")
        self.uring("schedules", "resume", "job")
        self.assertEqual(self.client.all_schedules()[0]["overdue"], 0)
        self.uring("schedules", "remove", "job")
        self.assertEqual(list(self.client.keys()), [])

    def test_an_invalid_expression_or_unknown_schedule_is_an_error(self):
        self.assertIn("bad hour", self.uring("cron", "job", "0 24 * * *", "true", code=2))
        self.uring("schedules", "pause", "unknown", code=1)

    def test_first_process(self):
        """In a container, orphans of the command do not stay zombies, and SIGTERM arrives."""
        unshare = ["unshare", "--pid", "--fork", "--mount-proc", "--kill-child"]
        if not shutil.which("unshare") or subprocess.run([*unshare, "true"]).returncode:
            raise SkipTest("this user cannot create PID namespaces")
        script = (
            "orphan=$(true & echo $!); while [ -e /proc/$orphan ]; do sleep 0.05; done;"
            f"echo reaped >> {self.log}; kill 1"
        )
        for words in (["cron", "job", "1s"], ["lock", "job"]):
            self.log.write_text("")
            container = subprocess.Popen(
                [*unshare, *self.command, *words, "--", "sh", "-c", script]
            )
            self.addCleanup(container.wait)
            self.addCleanup(container.kill)
            self.wait_until(self.log.read_text)
            container.wait(WAIT_SECONDS)

    def test_lock_with_several_holders(self):
        with self.client.lock("catalog", shared=True):
            self.uring("lock", "--wait=0", "--shared", "catalog", "true")
            self.uring("lock", "--wait=0", "--limit=2", "catalog", "true")
            self.uring("lock", "--wait=0", "catalog", "true", code=3)
