"""uring routers, and what the doctor, export and import do with a router's keys."""

import json
import sys
from pathlib import Path

from tests.cli.base import CommandTestCase
from tests.selection import slow
from tests.support.etcd import shared_etcd
from tests.support.router_keys import DRAINING, SESSIONS, TAG, router_keys
from tests.support.waiting import wait_until
from uring.client.internal import context_of
from uring.client.problems import Problem
from uring.client.routers.calls import RouterCalls
from uring.client.sync import Client
from uring.core.recipes.routers import (
    report_key,
    reports_prefix,
    ring_reports_prefix,
    worker_subject,
)
from uring.utils.runtime import threaded


class RouterTestCase(CommandTestCase):
    def start(self, *keys, **fields):
        lease = self.client.grant(600)
        for key, value in router_keys("chats", lease, *keys, **fields).items():
            self.client.put(key, value, lease=lease)
        return lease

    def report(self, text):
        Problem(context_of(self.client), worker_subject("chats"), fails_health=False).report(text)
        wait_until(lambda: self.client.page("problems/").items)

    def routers(self, *arguments, code=0):
        return self.uring("--text", "routers", *arguments, code=code)


@slow
class CommandTests(RouterTestCase):
    def test_workers_keys_and_problems_are_shown(self):
        self.start("a", "b/ü", max_keys=2)
        self.start(process="web:2\n", is_stopping=True)
        self.report("is full")
        self.assertRegex(self.routers(), r"\nchats +2 +2 +1\n$")
        self.assertRegex(
            self.routers("show", "chats"),
            r"\nweb:1 +\S+ +full +2 +2\nweb:2\\n +\S+ +stopping +0 +5000\n.* is full\n.*router.md",
        )
        self.assertIn("web:1 at 10.0.0.1:7000, token", self.routers("owner", "chats", "b/ü"))
        owner = json.loads(self.uring("--json", "routers", "owner", "chats", "a"))
        self.assertEqual(owner["worker"]["process"], "web:1")

    def test_session_workers_are_shown_with_their_drains_and_without_keys(self):
        self.start(**SESSIONS, **DRAINING)
        self.start(process="web:2", max_keys=0, tag=TAG[::-1])
        self.assertRegex(self.routers(), r"\nchats +2 +- +0\n$")
        self.assertRegex(
            self.routers("show", "chats"),
            r"state\nweb:1 +\S+ +draining for up to 45 s\nweb:2 +\S+ +running\n"
            r"the requests are unknown.*\n$",
        )
        self.assertIn(":7000, draining for", self.routers("owner", "chats", f"{TAG}.7"))

    def test_errors_say_what_is_missing_or_invalid(self):
        self.assertRegex(
            self.routers("show", "chats", code=1), "no running worker.*inner application"
        )
        self.assertIn("owns this key", self.routers("owner", "chats", "a", code=1))
        self.assertIn("without a slash", self.routers("show", "a/b", code=2))
        self.assertIn("1 to 512 bytes", self.routers("owner", "chats", "", code=2))

    def test_secret_is_stable_and_is_not_listed(self):
        calls = RouterCalls(context_of(self.client), "chats")
        first, second = (threaded.run(calls.secret()) for _ in range(2))
        self.assertEqual((len(first), second), (32, first))
        self.assertEqual(list(self.client.page("").items), [])


class EtcdCommandTests(CommandTests):
    def setUp(self):
        address = f"etcd://{shared_etcd().endpoint}/routers-{self._testMethodName}"
        self.client = self.enterContext(Client(address))
        self.command = [sys.executable, "-m", "uring", "-e", address]


@slow
class OtherCommandTests(RouterTestCase):
    def test_doctor_shows_a_report_with_advice_for_routers(self):
        self.report("is full")
        self.assertRegex(self.uring("--text", "doctor", code=8), r"(?s)is full.*routers show chats")

    def test_only_keys_without_a_lease_are_exported(self):
        self.start("a")
        threaded.run(RouterCalls(context_of(self.client), "chats").secret())
        self.client.put("routers/cisco/keys/ssh", "data")
        lines = [each for each in self.uring("export").splitlines() if each.startswith("{")]
        self.assertEqual([json.loads(each)["key"] for each in lines], ["routers/cisco/keys/ssh"])

    def test_a_workers_report_is_exported_only_on_request_and_never_imported(self):
        lease = self.client.grant(600)
        self.client.put(report_key(ring_reports_prefix("users"), lease), "{}", lease=lease)
        self.client.put(report_key(reports_prefix("chats"), lease), "{}", lease=lease)
        self.assertNotIn("reports/", self.uring("export"))
        export = Path(self.mktemp())
        export.write_text(self.uring("export", "--include-running"))
        self.assertIn("chats/reports", export.read_text())
        self.assertIn("ring-reports", export.read_text())
        self.client.revoke(lease)
        for options in ((), ("--include-running",)):
            self.uring("import", str(export), *options)
            self.assertEqual(list(self.client.page("routers/").items), [])

    def test_import_adds_records_only_on_request_and_never_a_worker(self):
        lease = self.start("a")
        export = Path(self.mktemp())
        export.write_text(self.uring("export", "--include-running"))
        self.client.revoke(lease)
        self.assertNotIn("running", export.read_text())  # as in an older release's export
        for options, keys in (((), []), (("--include-running",), ["routers/chats/keys/a"])):
            self.uring("import", str(export), *options)
            self.assertEqual([each.key for each in self.client.page("routers/").items], keys)
        self.assertIn("reserved for web:1", self.routers("owner", "chats", "a"))
