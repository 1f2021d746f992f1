"""uring assignments, and what export and import do with items."""

import json
import os
import threading
from pathlib import Path
from urllib.request import urlopen

from tests.cli.base import CommandTestCase
from tests.selection import slow
from tests.support.waiting import wait_until
from uring.core.recipes.partitions import PartitionKeys


@slow
class AssignmentTests(CommandTestCase):
    def assignments(self, *arguments, code=0):
        return self.uring("--text", "assignments", *arguments, code=code)

    def serve(self, count):
        """Start a worker whose work returns immediately for the item "bad"."""
        bots = self.client.assignments("bots", count, worker="web-1", grace=0)
        work = lambda bot: bot.name == "bad" or bot.wait_lost()  # noqa: E731
        worker = threading.Thread(target=bots.run, args=(work,))
        worker.start()
        self.addCleanup(worker.join)
        self.addCleanup(bots.stop)
        return bots

    def test_items_are_added_listed_with_their_owners_and_removed(self):
        self.assignments("add", "bots", "user-7", '--data={"team": 7}')
        self.assertRegex(self.assignments("list", "bots"), r"\nuser-7 +- +unserved +- +-")
        bots = self.serve(8)
        bots.add("bad")
        wait_until(lambda: bots.list(failing=True))
        self.assertRegex(self.assignments(), r"\nbots +2 +1 +1")
        self.assertRegex(
            self.assignments("list", "bots", "--failing"),
            rf"\nbad +\d +served +web-1 \(.+:{os.getpid()}\) +the function returned.*\n$",
        )
        listed = json.loads(self.uring("--json", "assignments", "list", "bots", "--partition=5"))
        self.assertEqual((listed["name"], listed["data"]), ("user-7", {"team": 7}))
        self.uring("partitions", "pause", "assignments:bots", "5")
        wait_until(lambda: bots.owner("user-7") is None)
        self.assertRegex(self.assignments("show", "bots", "user-7"), r"state +paused")
        self.assignments("remove", "bots", "user-7")
        self.assertIn("has no item", self.assignments("remove", "bots", "user-7", code=1))

    def test_an_owner_without_a_host_is_shown_with_what_it_has(self):
        keys = PartitionKeys("assignments:bots")
        self.client.assignments("bots").add("acme")
        self.client.put(keys.count, "1")
        lease = self.client.grant(600)
        self.addCleanup(self.client.revoke, lease)
        for about, shown in (({"pid": 7}, " (process 7)"), ({"host": "h"}, " (h)"), ({}, "")):
            self.client.put(
                f"{keys.workers}{lease}", json.dumps({"name": "w", **about}), lease=lease
            )
            wait_until(lambda: self.client.assignments("bots").owner("acme"))
            self.assertIn(f"owner      w{shown}\n", self.assignments("show", "bots", "acme"))

    def test_doctor_and_metrics_show_unserved_and_failing_items(self):
        self.client.assignments("bots").add("bad")
        self.assertIn("no worker has started", self.uring("doctor", code=8))
        bots = self.serve(2)
        wait_until(lambda: bots.list(failing=True))
        report = self.uring("doctor", code=8)
        self.assertIn("assignments list bots --failing", report)
        self.assertNotIn("no worker has started", report)
        with urlopen(f"http://{self.node.endpoint}/metrics") as answer:
            self.assertIn(b'uring_assignments_failing{name="bots"} 1', answer.read())

    def test_imported_items_are_served_with_any_number_of_partitions(self):
        self.client.assignments("bots").add("acme", [1])
        export = Path(self.mktemp())
        export.write_text(self.uring("export", "assignments/"))
        bots = self.serve(2)
        bots.remove("acme")
        self.uring("import", str(export))
        wait_until(lambda: bots.owner("acme"))
        self.assertEqual(bots.get("acme").data, [1])
