"""A listing does no work for each row that it could do once."""

import json
from contextlib import redirect_stdout
from io import StringIO
from urllib.request import ProxyHandler, build_opener

from click.testing import CliRunner
from prometheus_client.parser import text_string_to_metric_families
from twisted.trial.unittest import SynchronousTestCase

from tests.cli.base import CommandTestCase
from tests.selection import slow
from tests.support.job_keys import timer_keys
from tests.support.waiting import wait_until
from uring.cli.main import main
from uring.cli.output import show_table
from uring.client import put_op
from uring.core.recipes.partitions import PartitionKeys


class TableTests(SynchronousTestCase):
    def test_a_very_long_cell_does_not_widen_the_other_rows(self):
        with redirect_stdout(StringIO()) as output:
            show_table([("long" * 100, "x"), ("short", "y")], "key", "value")
        lines = ["key    value", f"{'long' * 100}  x", "short  y"]
        self.assertEqual(output.getvalue().splitlines(), lines)


class RequestTests(CommandTestCase):
    def test_failed_timers_are_read_together(self):
        stored = timer_keys("mail", "bad/03 is not", 60)
        names = [f"bad/{number:02}" for number in range(20)]
        for name in names:
            stored |= timer_keys("mail", name, -1, error="OSError", failed=True, attempts=1)
        self.client.txn(then=[put_op(*each) for each in stored.items() if each[1] is not None])
        start = self.requests_served()
        self.listed("timers", "list", "mail", names[0], "--failed")
        after_one = self.requests_served()
        found = self.listed("timers", "list", "mail", "--failed")
        self.assertEqual([each["name"] for each in found], names)
        for_one, for_all = after_one - start, self.requests_served() - after_one
        self.assertGreater(for_one, 1)  # reading the metrics is one request
        self.assertLess(for_all, for_one + 3)

    @slow
    def test_items_that_share_a_partition_are_each_listed_with_its_owner(self):
        bots, keys = self.client.assignments("bots"), PartitionKeys("assignments:bots")
        names = "abcdefgh"
        for name in names:
            bots.add(name)
        self.client.put(keys.count, "2")
        for worker in "one", "two":
            lease = self.client.grant(600)
            self.addCleanup(self.client.revoke, lease)
            self.client.put(f"{keys.workers}{lease}", json.dumps({"name": worker}), lease=lease)
        wait_until(lambda: all(map(bots.owner, names)), "an owner for each item")
        found = self.listed("assignments", "list", "bots")
        self.assertEqual(found, [self.listed("assignments", "show", "bots", it)[0] for it in names])
        self.assertEqual({each["partition"] for each in found}, {0, 1})
        self.assertEqual({each["state"] for each in found}, {"served"})

    def listed(self, *words):
        result = CliRunner().invoke(main, ["-e", self.node.endpoint, "--output", "json", *words])
        self.assertEqual(result.exit_code, 0, result.output)
        return list(map(json.loads, result.stdout.splitlines()))

    def requests_served(self):
        """Return how many requests the node's metrics show, over HTTP and WebSockets."""
        with build_opener(ProxyHandler({})).open(f"http://{self.node.endpoint}/metrics") as page:
            families = text_string_to_metric_families(page.read().decode())
        counters = ("uring_http_answers", "uring_websocket_messages")
        return sum(it.value for each in families if each.name in counters for it in each.samples)
