"""Adding, changing and removing items, and moving them between workers."""

from collections import Counter

from twisted.internet.defer import CancelledError

from tests.client.assignments.base import SETTLED, AssignmentsTestCase
from tests.selection import slow
from uring.client import AssignmentInfo, LockLost, compare, put_op
from uring.core.recipes.assignments import COUNT_MAX, AssignmentKeys
from uring.errors import BadRequest

NAMES = [f"bot/{number}" for number in range(40)]


class StorageTests(AssignmentsTestCase):
    def test_list_returns_items_by_name_without_a_worker(self):
        self.add("b", "a/x", "käse", data={"team": 7})
        self.assertEqual([each.name for each in self.done(self.bots.list())], ["a/x", "b", "käse"])
        self.assertEqual(self.done(self.bots.list("a")), [AssignmentInfo("a/x", {"team": 7}, None)])
        self.assertIsNone(self.done(self.bots.owner("b")))

    def test_add_and_remove_tell_whether_anything_changed(self):
        add, remove = self.bots.add, self.bots.remove
        calls = add("a", 1), add("a", 1), add("a", True), remove("a"), remove("a")
        self.assertEqual([self.done(each) for each in calls], [True, False, True, True, False])
        self.assertEqual(self.keys("assignments/"), [])

    def test_invalid_arguments_are_refused_before_any_request(self):
        for name, count in (("", 1), ("a/b", 1), ("a\n", 1), ("a", 0), ("a", COUNT_MAX + 1)):
            self.assertRaises(ValueError, self.client.assignments, name, count)
        for name, data in (("", 1), ("x" * 1025, 1), ("\ud800", 1), ("a", "x" * 70_000)):
            self.failureResultOf(self.start(self.bots.add(name, data)), ValueError)
        for name, data in ((7, 1), ("a", {1}), ("a", float("nan"))):
            self.failureResultOf(self.start(self.bots.add(name, data)), TypeError)
        self.failureResultOf(self.start(self.bots.run(None)), TypeError)
        self.failureResultOf(self.start(self.bots.run(print, max_items=0)), ValueError)
        self.assertEqual(self.cluster.asked, [])

    def test_keys_keep_their_format(self):
        self.add("user-7", data={"b": 1, "a": 2})
        (key,) = self.keys("assignments/")
        self.assertEqual(key, "assignments/bots/items/101000101101/user-7")
        self.assertEqual(self.done(self.client.get(key)), '{"data":{"a":2,"b":1}}')


class ServingTests(AssignmentsTestCase):
    def test_items_are_served_whether_added_before_or_after_the_worker(self):
        self.add("early", data=1)
        self.begin("a")
        self.add("late", data=[2])
        self.assertEqual({n: it.data for n, it in self.holders.items()}, {"early": 1, "late": [2]})

    def test_owner_has_the_value_of_the_worker_and_the_token_of_the_item(self):
        self.begin("a")
        self.add("acme")
        owner = self.done(self.bots.owner("acme"))
        self.assertEqual((owner.value, owner.token), ("a", self.holders["acme"].token))
        self.assertIsNone(self.done(self.bots.owner("missing")))

    def test_only_new_data_restarts_the_work(self):
        self.begin("a")
        self.add("acme", "other", data={"x": 1, "y": 2})
        self.add("acme", data={"y": 2, "x": 1})
        self.add("acme", data={"x": 3})
        self.assertEqual([it.data for it in self.starts["acme"]], [{"x": 1, "y": 2}, {"x": 3}])
        self.assertEqual(len(self.starts["other"]), 1)

    def test_item_that_is_removed_and_added_again_gets_a_greater_token(self):
        self.add("acme")
        self.begin("a")
        self.done(self.bots.remove("acme"))
        self.assertEqual(self.holders, {})
        self.add("acme")
        old, new = self.starts["acme"]
        self.assertGreater(new.token, old.token)
        self.assertTrue(self.done(old.wait_lost(0)))

    def test_new_work_waits_for_the_old_and_gets_the_latest_data(self):
        finished = self.ignore_loss("acme")
        self.begin("a")
        self.add("acme", data=1)
        self.done(self.bots.remove("acme"))
        self.add("acme", data=2)
        self.add("acme", data=3)
        finished.callback(None)
        self.pass_time(0.1)
        self.assertEqual([item.data for item in self.starts["acme"]], [1, 3])

    def test_txn_is_refused_before_the_worker_hears_of_a_change(self):
        self.begin("a")
        self.add("removed", "changed", "kept")
        held = dict(self.holders)
        for socket in self.cluster._sockets:
            self.patch(socket, "text_received", lambda text: None)
        self.done(self.bots.remove("removed"))
        self.add("changed", data=2)
        for name in ("removed", "changed"):
            self.assertTrue(held[name].is_held)
            self.failureResultOf(self.start(held[name].put(f"out/{name}", "x")), LockLost)
            self.assertFalse(held[name].is_held)
        self.done(held["kept"].put("out/kept", "x"))
        self.assertEqual(self.keys("out/"), ["out/kept"])

    def test_failed_comparison_of_the_user_is_no_loss(self):
        self.begin("a")
        self.add("acme")
        item = self.holders["acme"]
        self.assertFalse(self.done(item.txn([compare("k", "created", 1)])).succeeded)
        self.assertTrue(self.done(self.client.txn(item.fences, [put_op("k", "v")])).succeeded)
        self.assertRaises(AttributeError, getattr, item, "fence")

    @slow
    def test_idle_items_cause_no_requests(self):
        self.add(*NAMES)
        self.begin("a", settle=3)
        self.cluster.asked.clear()
        self.pass_time(40)
        self.assertEqual(set(self.cluster.asked), {"KeepAlive"})

    def test_key_in_the_wrong_place_is_no_second_copy_of_an_item(self):
        self.begin("a")
        self.add("user-7")
        for place in ("101111111111/", "000000000000/", "10", ""):
            put = put_op(f"{AssignmentKeys('bots').items}{place}user-7", '{"data":1}')
            self.done(self.client.txn(then=[put]))
        self.pass_time(0.1)
        self.assertEqual((len(self.starts["user-7"]), len(self.done(self.bots.list()))), (1, 1))

    def test_object_can_run_again_after_stop_but_not_twice(self):
        self.add("acme")
        bots = self.begin("a")
        self.failureResultOf(self.start(bots.run(print)), RuntimeError)
        self.stop("a")
        self.start(bots.run(lambda item: self.serve("again", item)))
        self.pass_time(SETTLED)
        self.assertEqual(self.owners, {"acme": "again"})


class MovingTests(AssignmentsTestCase):
    def setUp(self):
        super().setUp()
        self.add(*NAMES)

    @slow
    def test_new_worker_restarts_only_the_items_that_it_gets(self):
        self.begin("a", count=16)
        self.begin("b", count=16)
        restarted = {name for name in NAMES if len(self.starts[name]) > 1}
        self.assertEqual(restarted, {name for name in NAMES if self.owners[name] == "b"})
        self.assertEqual(len(Counter(self.owners.values())), 2)

    @slow
    def test_stopped_or_drained_worker_hands_its_items_over(self):
        for worker in "abc":
            self.begin(worker)
        self.stop("a")
        self.start(self.workers["b"][0].partitions.drain())
        self.pass_time(0.5)
        self.assertEqual(self.owners, dict.fromkeys(NAMES, "c"))

    @slow
    def test_every_item_is_served_after_a_resize(self):
        bots = self.begin("a", count=3)
        self.begin("b")
        self.assertEqual(bots.partitions.count, 4)
        for count in (8, 24):
            self.done(bots.partitions.resize(count))
            self.pass_time(1)
            self.add(f"after/{count}")
        self.assertEqual(self.holders.keys(), {*NAMES, "after/8", "after/24"})
        self.assertEqual({item._part.count for item in self.holders.values()}, {24})
        self.failureResultOf(self.start(bots.partitions.resize(24 * 256)), BadRequest)

    def test_partitions_with_the_same_name_are_independent(self):
        self.done(self.client.partitions("bots", 3).read_count())
        self.assertEqual(self.begin("a").partitions.count, 4)

    def test_a_cancelled_close_is_not_swallowed(self):
        client = self.cluster.client()
        self.add("slow")
        finished = self.ignore_loss("slow")
        self.begin("a", client)
        closing = self.start(client.close())
        closing.cancel()
        finished.callback(None)
        self.pass_time(1)
        self.failureResultOf(closing, CancelledError)

    def test_closing_the_client_stops_all_work(self):
        client = self.cluster.client()
        self.begin("a", client)
        self.start(client.close())
        self.pass_time(0.3)
        self.successResultOf(self.workers["a"][1])
        self.assertEqual(self.holders, {})
