"""uring timers, and what the doctor and uring copy do with timers."""

import json
import queue
import subprocess
import threading
from datetime import UTC, datetime, timedelta

from tests.cli.base import CommandTestCase
from tests.selection import slow
from tests.support.job_keys import call_keys, given_up_keys
from tests.support.waiting import WAIT_SECONDS
from uring.client.sync import Client
from uring.testing.node import fresh_node


@slow
class TimerTests(CommandTestCase):
    def timers(self, *arguments, code=0):
        return self.uring("--text", "timers", *arguments, code=code)

    def objects(self, *arguments):
        return list(map(json.loads, self.uring("--json", "timers", *arguments).splitlines()))

    def test_set_show_list_cancel(self):
        at = ("--at=2200-07-01T08:00", "--zone=Europe/Berlin")
        (stored,) = self.objects("set", "mail", "order/17", *at, '--data={"order": 17}')
        self.assertEqual(stored["due"], "2200-07-01T08:00:00+02:00")
        self.assertEqual(self.client.timers("mail").get("order/17").data, {"order": 17})
        self.timers("set", "mail", "report", "--every=365d")
        self.assertEqual(self.objects("list", "mail", "order/"), [stored | {"status": "waiting"}])
        self.assertIn('{"order":17}', self.timers("show", "mail", "order/17"))
        self.assertRegex(self.timers("list", "mail"), r"order/17 +once .*\nreport +every ")
        self.assertRegex(self.timers(), r"\nmail +0 +2 +0 +0 +0 ")
        self.timers("cancel", "mail", "order/17")
        for command in ("cancel", "show"):
            self.assertIn("has no timer", self.timers(command, "mail", "order/17", code=1))

    def test_show_and_doctor_report_calls_of_on_give_up(self):
        keys = given_up_keys("mail", "ada", 60)
        keys |= call_keys("mail", "gone", 0, attempts=2, error="KeyError: 7")
        for key, value in keys.items():
            self.client.put(key, value)
        self.assertIn("on_give_up is late", self.timers("show", "mail", "ada"))
        (shown,) = self.objects("show", "mail", "ada")
        self.assertEqual([each["run_id"] for each in shown["give_up_calls"]], [shown["run_id"]])
        self.assertIn("KeyError: 7", self.timers("show", "mail", "gone", code=1))
        self.assertIn("no worker has the callback", self.uring("--text", "doctor", code=8))

    def test_list_includes_unreadable_timers(self):
        self.client.timers("mail").set("ada", after=600)
        self.client.put("timers/mail/timer/bob", "not a record")
        self.assertRegex(self.timers("list", "mail"), r"\nbob .* unreadable\n")
        lines = self.uring("--json", "timers", "list", "mail").splitlines()
        ada, bob = (json.loads(each) for each in lines if each.startswith("{"))
        self.assertEqual(
            (bob["name"], bob["status"], bob.keys()), ("bob", "unreadable", ada.keys())
        )

    def test_doctor_reports_a_set_without_workers_before_its_timers_are_late(self):
        self.client.timers("mail").set("ada", after=600)
        self.assertIn("1 timer will not start", self.uring("--text", "doctor", code=8))

    def test_overdue_timer_is_late_unless_it_is_running(self):
        timers = self.client.timers("mail")
        timers.set("ada", at=datetime.now(UTC) - timedelta(hours=1))
        self.assertRegex(self.timers("list", "mail"), r"ada .* late\n")
        self.assertRegex(self.timers("show", "mail", "ada"), r"state +late\n")
        runs = queue.Queue()
        finish = threading.Event()
        self.addCleanup(finish.set)
        timers.start(lambda run: runs.put(run) or finish.wait())
        runs.get(timeout=WAIT_SECONDS)
        self.assertRegex(self.timers("list", "mail"), r"ada .* running\n")
        finish.set()

    def test_keep_0_deletes_the_history_without_a_worker(self):
        timers = self.client.timers("mail", keep=3600)
        timers.set("ada", after=60)
        timers.cancel("ada")
        self.timers("keep", "mail", "0")
        self.assertEqual([each.key for each in self.client.keys("timers")], ["timers/mail/options"])

    def test_invalid_options_are_explained_and_store_nothing(self):
        cases = {
            "exactly one of": ["--after=1s", "--every=1s"],
            "needs an offset": ["--at=2200-01-01T00:00"],
            "is not a time": ["--at=tomorrow"],
            "not JSON": ["--after=1s", "--data=text"],
            "bad hour": ["--cron=0 24 * * *"],
            "time zone": ["--at=2200-01-01T00:00", "--zone=Nowhere"],
        }
        for reason, options in cases.items():
            self.assertIn(reason, self.timers("set", "mail", "a", *options, code=2))
        self.assertEqual(list(self.client.keys()), [])
        said = self.timers("-e", "etcd://app:hunter2@127.0.0.1:1?x=1", code=2)
        self.assertEqual(("question mark" in said, "hunter2" in said), (True, False))

    def test_a_failed_timer_is_listed_and_reported_until_it_is_cancelled(self):
        def job(run):
            raise OSError("no route")

        timers = self.client.timers("mail")
        timers.set("bad", after=0)
        timers.set("good", after=3600)
        timers.start(job)
        self.wait_until(lambda: timers.get("bad").failed)
        self.assertEqual([it["name"] for it in self.objects("list", "mail", "--failed")], ["bad"])
        self.assertIn("timer 'bad': OSError: no route", self.uring("--text", "doctor", code=8))
        self.timers("cancel", "mail", "bad")
        self.uring("doctor")

    def test_history_and_tracebacks_are_shown_with_escapes_as_text(self):
        def job(run):
            raise OSError(run.data)

        name, timers = "a\x1b]0;title\a", self.client.timers("mail")
        self.assertIn("keeps no history", self.timers("history", "mail", name, code=1))
        self.assertEqual(self.timers("keep", "mail", "36h"), "36h\n")
        self.assertEqual(self.objects("keep", "mail"), [{"keep": 36 * 3600}])
        timers.set(name, after=0, data="\x1b[2J\x9b\r")
        with self.assertLogs("uring.client"):  # keeps the escapes off the terminal
            timers.start(job, retries=1, backoff=(0.01, 0.01))
            self.wait_until(lambda: timers.get(name).failed)
        shown = self.timers("show", "mail", name)
        timers.cancel(name)
        history = self.timers("history", "mail", name, "--all-tracebacks")
        self.assertRegex(history, r"(?s)cancelled.* 2 .*failed.* 1 .*failed")
        for text, tracebacks in ((shown, 1), (history, 2)):
            self.assertEqual(text.count("raise OSError(run.data)"), tracebacks)
            self.assertIn(r"OSError: \x1b[2J\x9b\r", text)
            self.assertTrue(text.replace("\n", "").isprintable(), text)
        self.assertIn("uring timers history", self.timers("show", "mail", name, code=1))

    def test_set_many_checks_the_whole_file_and_can_keep_existing_timers(self):
        self.timers("set", "mail", "a", "--after=1h", "--data=1")
        self.timers("set", "mail", "a", "--after=1h", "--data=2", "--no-replace")
        timers = {"a": {"after": "2h"}, "b": {"at": "2200-01-01T08:00", "zone": "asia/tokyo"}}
        for wrong in ({"after": "soon"}, {"befor": 1}, 5):
            self.log.write_text(json.dumps(timers | {"c": wrong}))
            self.assertIn("timer 'c'", self.timers("set-many", "mail", str(self.log), code=2))
        for text, advice in (
            ('{"c": {"at": "2200-01-01 10:00"}}', 'or else a "zone"'),
            ('{"c": {"after": 1, "concurrency-key": "a"}}', "did you mean 'concurrency_key'"),
            ('{"c": {"after": 1}, "c": {"after": 2}}', "'c' twice"),
        ):
            self.log.write_text(text)
            self.assertIn(advice, self.timers("set-many", "mail", str(self.log), code=2))
        self.assertEqual(len(self.objects("list", "mail")), 1)
        self.log.write_text(json.dumps(timers))
        self.timers("set-many", "mail", str(self.log), "--no-replace")
        first, second = self.objects("list", "mail")
        self.assertEqual((first["data"], second["due"]), (1, "2200-01-01T08:00:00+09:00"))

    def test_retry_makes_failed_timers_due(self):
        timers = self.client.timers("mail")
        timers.set_many({name: {"after": 0} for name in ("a", "b/1", "b/2")})
        timers.start(lambda run: 1 / 0)
        self.wait_until(lambda: all(each.failed for each in timers.list()))
        self.client.close()
        self.timers("retry", "mail", "a")
        self.assertIn("no failed run", self.timers("retry", "mail", "a", code=1))
        self.assertEqual(self.objects("retry", "mail", "--failed"), [{"count": 2}])

    def test_copy_and_import(self):
        """Timers that wait or are running both run in the other cluster, as the same runs."""
        runs, timers = queue.Queue(), self.client.timers("mail")
        timers.set("running", after=0, data=1)
        timers.start(lambda run: (runs.put(run.id), run.wait_lost()), concurrency=1)
        first = runs.get(timeout=WAIT_SECONDS)
        timers.set("waiting", after=0, data=2)
        exported = self.log
        exported.write_bytes(subprocess.check_output([*self.command, "export", "timers/"]))
        for move in ("copy", "import"):
            with fresh_node() as target, Client(target.endpoint) as client:
                if move == "copy":
                    self.uring("copy", self.node.etcd, target.etcd)
                else:
                    self.uring("import", "-e", target.endpoint, str(exported))
                client.timers("mail").start(lambda run: runs.put((run.data, run.id)))
                found = dict(runs.get(timeout=WAIT_SECONDS) for _ in range(2))
                self.assertEqual((found[1], sorted(found)), (first, [1, 2]))
                self.wait_until(lambda client=client: not client.timers("mail").list())
