"""Items whose work is blocking code."""

from queue import SimpleQueue

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.on_etcd import OnEtcd
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until
from uring.client import LockLost


@for_all_classes()
@slow
class AssignmentTests:
    def test_items_are_served_fenced_and_handed_over(self):
        started = SimpleQueue()

        def serve(bot):
            if bot.name == "bad":
                raise ValueError("no")
            started.put(bot)
            bot.wait_lost()

        bots = self.client.assignments("bots", 4, value="first")
        bots.add("acme", {"team": 7})
        running = self.in_thread(bots.run, self.flavour.work(serve))
        first = started.get(timeout=WAIT_SECONDS)
        self.assertEqual((first.name, first.data), ("acme", {"team": 7}))
        self.assertEqual(bots.owner("acme").value, "first")
        first.put("out", "1")

        bots.add("bad")
        bots.add("acme", {"team": 8})
        self.assertRaises(LockLost, first.put, "out", "2")
        second = started.get(timeout=WAIT_SECONDS)
        wait_until(lambda: [each.error for each in bots.list()] == [None, "ValueError: no"])
        self.assertEqual(self.client.all_assignments()[0]["failing"], 1)
        bots.remove("bad")

        others = self.new_client().assignments("bots", 4)
        taking_over = self.in_thread(others.run, self.flavour.work(serve))
        bots.stop()
        running.result(WAIT_SECONDS)
        third = started.get(timeout=WAIT_SECONDS)
        self.assertTrue(first.token < second.token < third.token)
        self.assertEqual((second.is_held, third.data), (False, {"team": 8}))
        bots.remove("acme")
        self.assertTrue(third.wait_lost(WAIT_SECONDS))
        others.stop()
        taking_over.result(WAIT_SECONDS)
        self.flushLoggedErrors(ValueError)


@for_all_classes(base=OnEtcd)
class AssignmentOnEtcdTests(AssignmentTests):
    pass
