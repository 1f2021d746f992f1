"""Partitions, items and elections that ``start`` runs in the background."""

from queue import SimpleQueue

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.on_etcd import OnEtcd
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS, wait_until


@for_all_classes()
class BackgroundTests:
    def start_all(self, client):
        """Return a worker of each kind, which puts what it holds into ``self.held``."""
        self.held = SimpleQueue()

        def hold(held):
            self.held.put(held)
            held.wait_lost()

        self.work = self.flavour.work(hold)
        self.client.assignments("bots", 1).add("acme")
        workers = [
            client.assignments("bots", 1, worker="one", grace=0),
            client.election("boss"),
            client.partitions("jobs", 1, worker="one", grace=0),
        ]
        for each in workers:
            each.start(self.work)
        return workers

    def take(self, count):
        return [self.held.get(timeout=WAIT_SECONDS) for _ in range(count)]

    @slow
    def test_run_schedules_waits_until_all_have_stopped(self):
        workers = self.start_all(self.client)
        held = self.take(3)
        waiting = self.in_thread(self.client.run_schedules)
        self.assertEqual(self.client.assignments("bots", 1).owner("acme").name, "one")
        for each in workers:
            self.assertRaises(RuntimeError, each.start, self.work)
            self.assertFalse(waiting.done())
            each.stop()
        waiting.result(WAIT_SECONDS)
        self.assertEqual([each.is_held for each in held], [False] * 3)
        self.assertIsNone(self.client.election("boss").leader())

    @slow
    def test_closing_the_client_stops_them(self):
        client = self.new_client()
        self.start_all(client)
        held = self.take(3)
        client.close()
        self.assertEqual([each.is_held for each in held], [False] * 3)

    @slow
    def test_items_and_elections_can_start_again_at_once(self):
        workers = self.start_all(self.client)
        before = self.take(3)
        for each in workers[:2] * 2:
            each.stop()
            each.start(self.work)
        wait_until(lambda: sum(each.is_held for each in before) == 1)
        serving = 0
        while serving < 2:
            serving += self.take(1)[0].is_held

    def test_an_error_that_ends_the_worker_is_a_problem(self):
        self.client.election("boss").start(self.flavour.work(lambda leadership: 1 / 0))
        wait_until(lambda: not self.client.health())
        self.assertIn("the election 'boss' has stopped", self.client.health().problems[0])
        self.flushLoggedErrors(ZeroDivisionError)

    def test_wrong_arguments_are_refused_immediately(self):
        work = self.flavour.work(print)
        self.assertRaises(ValueError, self.client.partitions("jobs", 1).start, work, -1)
        self.assertRaises(ValueError, self.client.assignments("bots").start, work, max_items=0)


@for_all_classes(base=OnEtcd)
class BackgroundOnEtcdTests:
    test_start = BackgroundTests.test_closing_the_client_stops_them
    start_all = BackgroundTests.start_all
    take = BackgroundTests.take
