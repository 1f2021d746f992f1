"""A listing does no work for each row that it could do once."""

from contextlib import redirect_stdout
from io import StringIO
from unittest import mock

from twisted.trial.unittest import SynchronousTestCase

from tests.cli.base import CommandTestCase
from tests.support.job_keys import timer_keys
from uring.cli.commands import assignments
from uring.cli.output import show_table
from uring.cli.timer_sets import failed_timers
from uring.client import AssignmentInfo, put_op
from uring.client.calls.keys import KeyCalls


def counting(owner, name):
    return mock.patch.object(owner, name, autospec=True, side_effect=getattr(owner, name))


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
        with counting(KeyCalls, "_run") as requests:
            found = [each.name for each in failed_timers(self.client, "mail", "")]
        self.assertEqual(found, names)
        self.assertLess(requests.call_count, 5)

    def test_the_owner_of_a_partition_is_looked_up_once_for_all_its_items(self):
        items = [AssignmentInfo(name, None, None) for name in "abc"]
        with counting(assignments, "placement") as lookups:
            found = assignments._with_owners(self.client, "bots", items)
        self.assertEqual([each["state"] for each in found], ["unserved"] * 3)
        self.assertEqual(lookups.call_count, 1)
