"""Each test lets one event happen to all kinds of worker at the same time.

In each, no item ever has two owners, the workers stop when they are asked to, and a lasting problem
is in their logs and in the doctor's report.
"""

import os
import re
from contextlib import ExitStack
from pathlib import Path

from twisted.trial.unittest import SynchronousTestCase

from contrib import ROOT, SOURCE
from tests.end_to_end.workers.fleet import ITEMS, KINDS, Fleet
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.core.diagnosis.partitions_and_rings import STOP_SECONDS
from uring.core.recipes.partitions import partition_number
from uring.errors import UringError

SHORT_TTL = 5
"""For an event in which leases must expire."""
FILES = {
    "src/uring/client/sync/__init__.py": "blocking",
    "src/uring/client/asyncio.py": "asyncio",
    "src/uring/client/twisted.py": "twisted",
    "examples/javascript/connection.js": "javascript",
    "src/uring/cli/commands/work.py": "command",
}
OFFERS_WORKERS = re.compile(
    r'^class Client\b|protocol: "Work"|client\.(assignments|partitions)\(.*\*\*options', re.M
)


class KindTests(SynchronousTestCase):
    def test_each_client_example_and_command_that_offers_workers_is_a_kind(self):
        folders = SOURCE / "uring/client", SOURCE / "uring/cli", ROOT / "examples"
        found = {
            path.relative_to(ROOT).as_posix()
            for folder in folders
            for path in folder.rglob("*")
            if path.suffix in (".py", ".js") and OFFERS_WORKERS.search(path.read_text("utf-8"))
        }
        self.assertEqual(found, set(FILES))
        self.assertCountEqual(FILES.values(), KINDS)
        self.assertCountEqual([partition_number(each, 2) for each in ITEMS], [0, 1])


@slow
class EventTests(SynchronousTestCase):
    def prepare(self, *node_options):
        self.directory = Path(self.mktemp()).absolute()
        self.directory.mkdir(parents=True)
        self.fleet = Fleet(self.directory, self.enterContext(ExitStack()), *node_options)
        self.fleet.add_items()
        return self.fleet

    def started(self, **options):
        fleet = self.prepare()
        fleet.start(**options)
        fleet.until_shared(subject=2, rival=0)
        return fleet

    def assert_all_stop(self):
        codes = self.fleet.terminate()
        self.assertEqual(codes, dict.fromkeys(codes, 0))
        self.assertEqual([it for it in self.fleet.running() if it.pid != os.getpid()], [])

    def test_sigterm_hands_the_items_over_before_the_lease_expires(self):
        fleet = self.started()
        with fleet.rival():
            fleet.until_shared(subject=1, rival=1)
            self.assert_all_stop()
            fleet.until_shared(subject=0, rival=2)

    def test_after_sigkill_the_items_run_elsewhere(self):
        fleet = self.started(ttl=SHORT_TTL)
        with fleet.rival():
            fleet.until_shared(subject=1, rival=1)
            fleet.kill()
            fleet.until_shared(subject=0, rival=2)

    def test_work_stops_during_a_long_outage_and_resumes_after_it(self):
        def outage():
            fleet.until_shared(subject=0, rival=1)
            fleet.until_logged("lease|join|connect")
            fleet.until_diagnosed(re.escape(fleet.node.address))

        fleet = self.started(ttl=SHORT_TTL)
        with fleet.rival():
            fleet.until_shared(subject=1, rival=1)
            fleet.restart_node(outage)
            fleet.until_shared(subject=1, rival=1)
            fleet.restart_node(self.assert_all_stop)
            fleet.until_shared(subject=0, rival=2)

    def test_at_a_full_quota_workers_report_their_checkpoints_and_still_hand_over(self):
        def is_full():
            try:
                fleet.client.put(f"filler/{os.urandom(4).hex()}", os.urandom(100_000).hex())
            except UringError as error:
                return error.status == 507
            return False

        fleet = self.prepare("--quota-mb=1", "--snapshot-bytes=65536")
        wait_until(is_full, "a full quota", interval=0.2)
        (self.directory / "checkpoint").write_text("x" * 50_000 + "\n")
        fleet.start()
        fleet.until_logged("quota")
        fleet.until_diagnosed("quota")
        with fleet.rival():
            self.assert_all_stop()
            fleet.until_shared(subject=0, rival=2)

    def test_a_removed_token_stops_the_work_until_its_file_has_a_new_one(self):
        def issue_token():
            token = fleet.client.add_token("write")
            file.with_suffix(".new").write_text(token["token"])
            file.with_suffix(".new").replace(file)
            return token["id"]

        fleet = self.prepare("--limit=token_failures=1000000")  # all share one address
        fleet.require_tokens()
        file = self.directory / "token"
        first = issue_token()
        fleet.start(2 * SHORT_TTL, URING_TOKEN_FILE=str(file))
        fleet.until_shared(subject=2, rival=0)
        with fleet.rival():
            fleet.until_shared(subject=1, rival=1)
            fleet.client.remove_token(first)
            fleet.until_shared(subject=0, rival=2)
        fleet.until_logged("token is wrong|token.*removed")
        fleet.until_diagnosed(r"KIND'\n.*not served")
        second = issue_token()
        fleet.until_shared(subject=2, rival=0)
        fleet.client.remove_token(second)
        self.assert_all_stop()

    def test_after_the_cluster_has_gone_back_in_time_no_old_token_returns(self):
        fleet = self.started(ttl=2 * SHORT_TTL)
        fleet.save_disk()
        with fleet.rival():
            fleet.until_shared(subject=1, rival=1)
        fleet.until_shared(subject=2, rival=0)
        before = fleet.entries()
        fleet.restore_disk()
        fleet.until_logged("back in time|replaced or restored")

        def has_restarted(kind):
            started = [it for verb, it in fleet.entries()[len(before) :] if verb == "start"]
            return {it.item for it in started if it.kind == kind} == set(ITEMS)

        with fleet.rival():
            fleet.until_each(has_restarted, "new tenures")
            fleet.until_shared(subject=1, rival=1)
            self.assert_all_stop()
        first = {it[:2]: it.token for _, it in reversed(before)}
        later = fleet.entries()[len(before) :]
        self.assertEqual(
            [it for verb, it in later if verb == "start" and it.token <= first[it[:2]]], []
        )

    def test_a_stop_beyond_the_grace_holds_back_only_the_slow_item(self):
        def is_overdue():
            sets = fleet.client.all_partitions()
            return all(
                any(it["seconds"] >= STOP_SECONDS for it in each["stopping"]) for each in sets
            )

        fleet = self.started()
        slow_file = self.directory / f"slow-{ITEMS[0]}"
        slow_file.touch()
        self.addCleanup(slow_file.unlink, missing_ok=True)
        for each in fleet.subjects.values():
            each.process.terminate()
        with fleet.rival():
            fleet.until_shared(subject=1, rival=1)
            fleet.until_logged("still running")
            wait_until(is_overdue, "overdue stops", interval=1)
            fleet.until_diagnosed(r"KIND'\n.*has not stopped")
            slow_file.unlink()
            fleet.until_shared(subject=0, rival=2)
            codes = [each.process.wait(WAIT_SECONDS) for each in fleet.subjects.values()]
            self.assertEqual(set(codes), {0})

    def test_failing_work_is_reported_and_restarted(self):
        fleet = self.prepare()
        (self.directory / "fail").touch()
        fleet.start()
        fleet.until_logged("the feed is down")
        fleet.until_diagnosed(r"KIND'\n.*2 of 2 items fails")
        (self.directory / "fail").unlink()
        fleet.until_shared(subject=2, rival=0)
        with fleet.rival():
            self.assert_all_stop()
            fleet.until_shared(subject=0, rival=2)
