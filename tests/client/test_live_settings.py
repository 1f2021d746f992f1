"""A change of a live setting costs the same, however many settings there are."""

from unittest import mock

from tests.client.base import MemoryClusterTestCase
from uring.client import delete_op, put_op
from uring.client.live_settings import Settings
from uring.client.watches import followed_keys


class ChangeTests(MemoryClusterTestCase):
    def setUp(self):
        super().setUp()
        self.change(put_op("app/a", "1"), put_op("app/b", "1"))
        self.settings = self.done(self.cluster.client().settings("app/").start())
        self.addCleanup(lambda: self.done(self.settings.close()))

    def change(self, *operations):
        self.done(self.client.txn(then=operations))

    def test_a_change_copies_no_values_after_single_reads(self):
        values = self.settings._values
        self.assertEqual((self.settings["a"], len(self.settings)), ("1", 2))
        self.change(put_op("app/a", "2"))
        self.assertEqual(self.settings["a"], "2")
        self.assertIs(self.settings._values, values)

    def test_a_change_does_not_iterate_over_the_other_settings(self):
        class Unlisted(dict):
            __iter__ = keys = None

        self.settings._stored = Unlisted(self.settings._stored)
        with mock.patch.object(Settings, "_apply") as apply:
            self.change(put_op("app/a", "2"))
        self.assertEqual(apply.call_args.args[1], {"app/a"})

    def test_a_snapshot_and_an_iterator_do_not_change(self):
        snapshot, names = self.settings.snapshot(), iter(self.settings)
        self.change(put_op("app/a", "2"), delete_op("app/b"))
        self.change(put_op("app/c", "3"))
        self.assertEqual((snapshot, list(names)), ({"a": "1", "b": "1"}, ["a", "b"]))
        self.assertEqual(self.settings.snapshot(), {"a": "2", "c": "3"})

    def test_the_first_changes_leave_out_what_was_read_or_has_come_and_gone(self):
        self.change(put_op("app/a", "2"))
        self.assertEqual(self.settings["a"], "2")
        self.change(put_op("app/c", "1"), delete_op("app/b"))
        self.change(delete_op("app/c"))

        async def first():
            return await anext(self.settings.changes())

        self.assertEqual(self.done(first()), {"b"})

    def test_catching_up_does_not_compare_all_keys_after_each_change(self):
        keys = self.settings._keys
        with mock.patch.object(
            followed_keys, "_revisions", side_effect=followed_keys._revisions
        ) as comparisons:
            self.cluster.leave()
            self.cluster.away = False
            for number in range(20):
                self.change(put_op("app/a", str(number)))
            catching_up = self.start(keys._catch_up())
            self.pass_time(3)
        self.successResultOf(catching_up)
        self.assertEqual(self.settings["a"], "19")
        self.assertLess(comparisons.call_count, 10)
