"""uring timers and the doctor, with concurrency keys and real workers."""

import json
import queue
import threading
from datetime import UTC, datetime, timedelta

from tests.cli.base import CommandTestCase
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS


@slow
class KeyedTimerTests(CommandTestCase):
    def timers(self, *arguments, code=0):
        return self.uring("--text", "timers", *arguments, code=code)

    def set_overdue(self, key, count):
        arguments = {"at": datetime.now(UTC) - timedelta(hours=1), "concurrency_key": key}
        self.client.timers("mail").set_many({f"{key}/{n}": arguments for n in range(count)})

    def block_one_job(self, **limits):
        runs = queue.Queue()
        finish = threading.Event()
        self.addCleanup(finish.set)
        self.client.timers("mail").start(lambda run: runs.put(run) or finish.wait(), **limits)
        runs.get(timeout=WAIT_SECONDS)
        return finish

    def test_key_is_checked_stored_and_shown_as_text(self):
        for key in ("", "x" * 201):
            said = self.timers("set", "mail", "a", "--after=1h", f"--concurrency-key={key}", code=2)
            self.assertIn("concurrency_key", said)
        self.timers("set", "mail", "a", "--after=1h", "--concurrency-key=t/\x1b[2J")
        self.assertEqual(self.client.timers("mail").get("a").concurrency_key, "t/\x1b[2J")
        self.assertRegex(self.timers("show", "mail", "a"), r"key +t/\\x1b\[2J\n")
        self.assertRegex(self.timers("list", "mail"), r"\na +t/\\x1b\[2J +once")

    def test_timers_are_limited_by_their_key_and_late_for_a_full_worker(self):
        self.set_overdue("busy", 4)
        finish = self.block_one_job(concurrency=1, per_key=1)
        self.uring("doctor")
        for text in (self.timers("list"), self.timers("list", "mail")):
            self.assertRegex(text, r"\nmail +busy +3 +1 +yes\n")
        self.set_overdue("other", 1)
        self.assertRegex(self.timers("list", "mail"), r"busy/3 .* limited\nother/0 .* late\n")
        (found,) = json.loads(self.uring("--json", "timers"))
        self.assertEqual((found["limited"], found["late"]), (3, 1))
        self.assertIn("timer 'other/0'", self.uring("--text", "doctor", code=8))
        finish.set()
