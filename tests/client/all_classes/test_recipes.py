"""Schedules, locks with several holders, election.run, settings and groups."""

import json
import threading
import time
from datetime import timedelta
from itertools import pairwise
from queue import Queue

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.on_etcd import OnEtcd
from tests.client.all_classes.relay import SHARED
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import LockLost, LockTimeout, delete_op, put_op
from uring.client.locks import holders, queue, semaphores


@slow
@for_all_classes()
class ScheduleTests:
    def test_each_time_once(self):
        """Processes come and go, and each due time runs once, with growing tokens."""
        runs = []
        job = self.flavour.work(lambda run: runs.append((run.due, run.token, run.attempt)))
        previous = None
        for _ in range(3):
            schedule = self.new_client().schedule("poll", every=0.05, missed="all")
            running = self.in_thread(schedule.run, job)
            if previous:
                previous[0].stop()
                previous[1].result(WAIT_SECONDS)
            previous, wanted = (schedule, running), len(runs) + 3
            self.wait_until(lambda wanted=wanted: len(runs) >= wanted)
        schedule.stop()
        running.result(WAIT_SECONDS)
        steps = {(b[0] - a[0], b[1] > a[1], b[2]) for a, b in pairwise(runs)}
        self.assertEqual(steps, {(timedelta(seconds=0.05), True, 1)})
        self.assertEqual(schedule.history()[0].due, runs[-1][0])
        self.assertEqual(self.keys("schedules/live/"), ["schedules/live/state/poll"])

    def test_lost_run_is_repeated(self):
        """The old attempt is fenced off, and the history has both."""
        runs = Queue()

        def job(run):
            runs.put(run)
            if run.attempt == 1:
                run.wait_lost()

        schedule = self.client.schedule("yearly", "@yearly")
        schedule.start(self.flavour.work(job))
        schedule.trigger()
        first = runs.get(timeout=WAIT_SECONDS)
        self.client.revoke(self.client.get(first.key, detail=True).lease)
        second = runs.get(timeout=WAIT_SECONDS)
        self.assertEqual((second.due, second.attempt), (first.due, 2))
        self.assertGreater(second.token, first.token)
        self.assertRaises(LockLost, first.put, "late", "1")
        self.wait_until(lambda: len(schedule.history()) == 2)
        self.assertEqual([each.error is None for each in schedule.history()], [True, False])

    def test_stop_waits_for_the_job(self):
        """The run is recorded, although the schedule is paused meanwhile."""
        began, may_end = threading.Event(), threading.Event()
        schedule = self.client.schedule("poll", every=0.05)
        job = self.flavour.work(lambda run: (began.set(), may_end.wait(WAIT_SECONDS)))
        running = self.in_thread(schedule.run, job)
        began.wait(WAIT_SECONDS)
        schedule.stop()
        schedule.pause()
        self.assertFalse(running.done())
        may_end.set()
        running.result(WAIT_SECONDS)
        self.assertEqual([each.error for each in schedule.history()], [None])

    def test_many_schedules(self):
        """When a client stops, its schedules continue in another one, without a second attempt."""
        runs, clients = [], [self.client, self.new_client()]
        job = self.flavour.work(lambda run: runs.append((run, run.due.timestamp(), time.time())))
        for client in clients:
            for number in range(21):
                client.schedule(f"job-{number}", every=1, missed="all").start(job)
        self.wait_until(lambda: len(runs) >= 21)
        clients[1].close()
        wanted = len(runs) + 42
        self.wait_until(lambda: len(runs) >= wanted)
        self.client.close()
        self.assertEqual([run for run, due, now in runs if run.attempt > 1 or now < due], [])
        for name in {run.name for run, _, _ in runs}:
            dues = [due for run, due, _ in runs if run.name == name]
            self.assertEqual({b - a for a, b in pairwise(dues)} - {1}, set())

    def test_changed_expression(self):
        """The timetable of the newer process applies while the old one still runs."""
        dues = []
        job = self.flavour.work(lambda run: dues.append(round(run.due.timestamp() * 1000)))
        self.client.schedule("poll", every=0.05, missed="all").start(job)
        self.wait_until(lambda: len(dues) > 2)
        self.new_client().schedule("poll", every=0.2, missed="all").start(job)
        self.wait_until(lambda: dues[-1] - dues[-3] == 400)
        self.assertTrue(all(0 < b - a <= 200 for a, b in pairwise(dues)), dues)


@for_all_classes(fallbacks=True)
class SeveralHoldersTests:
    def queue(self, *options):
        locks = [self.client.lock("jobs", **each) for each in options]
        for count, lock in enumerate(locks, 1):
            self.in_thread(lock.acquire)
            self.wait_until(lambda count=count: len(self.keys("jobs/")) == count)
        return locks

    def assert_holders(self, locks, *places):
        self.wait_until(lambda: all(locks[place].is_held for place in places))
        self.keys()  # a round trip, in which a wrong holder would appear
        self.assertEqual([place for place, it in enumerate(locks) if it.is_held], list(places))

    def test_a_semaphore_admits_at_most_its_limit(self):
        locks = self.queue(*[{"limit": 2}] * 4)
        self.assert_holders(locks, 0, 1)
        self.assertRaises(LockTimeout, self.client.lock("jobs", limit=2, wait=0).acquire)
        locks[1].release()
        self.assert_holders(locks, 0, 2)
        self.client.delete(locks[2].key)
        self.assertTrue(locks[2].wait_lost(WAIT_SECONDS))
        self.assert_holders(locks, 0, 3)

    def test_nobody_lists_the_queue_if_there_is_a_websocket(self):
        if self.mode == SHARED:
            for module in (holders, queue, semaphores):
                self.patch(module, "read_queue", None)
        locks = self.queue(*[{"limit": 2, "value": value} for value in "abc"])
        refusal = self.assertRaises(LockTimeout, self.client.lock("jobs", limit=2, wait=0).acquire)
        self.assertEqual(refusal.holders, ("a", "b"))
        self.assertEqual(self.client.election("jobs").leader().key, locks[0].key)
        locks[1].release()
        self.assert_holders(locks, 0, 2)

    @slow
    def test_readers_do_not_overtake_a_writer(self):
        locks = self.queue({"shared": True}, {"shared": True}, {}, *[{"shared": True}] * 2)
        self.assert_holders(locks, 0, 1)
        locks[0].release()
        self.assert_holders(locks, 1)
        locks[1].release()
        self.assert_holders(locks, 2)
        locks[2].release()
        self.assert_holders(locks, 3, 4)

    @slow
    def test_the_strictest_limit_among_the_holders_applies(self):
        locks = self.queue({"limit": 2}, {"limit": 5}, {"limit": 5}, {"shared": True})
        self.assert_holders(locks, 0, 1)
        locks[0].release()
        self.assert_holders(locks, 1, 2, 3)


@for_all_classes()
class ElectionRunTests:
    @slow
    def test_campaigns_again_and_resigns(self):
        terms = Queue()
        lead = self.flavour.work(lambda own: (terms.put(own.key), own.wait_lost()))
        election, waiting = self.client.election("boss"), self.client.election("boss")
        running = self.in_thread(election.run, lead, "a")
        self.client.delete(terms.get(timeout=WAIT_SECONDS))
        terms.get(timeout=WAIT_SECONDS)
        other = self.in_thread(waiting.run, lead, "b")
        self.wait_until(lambda: len(self.keys("boss/")) == 2)
        self.assertEqual(election.leader().value, "a")
        for each, ending in ((waiting, other), (election, running)):
            each.stop()
            ending.result(WAIT_SECONDS)
        self.wait_until(lambda: not self.keys())
        self.assertEqual(terms.qsize(), 0)

    def test_error_of_the_leader(self):
        lead = self.flavour.work(lambda own: 1 / 0)
        self.assertRaises(ZeroDivisionError, self.client.election("boss").run, lead)
        self.assertEqual(self.keys(), [])


@for_all_classes(fallbacks=True)
class SettingsTests:
    def test_follows(self):
        """Each kind of change arrives, and a value that cannot be decoded changes nothing."""
        self.client.put("config/a", "1")
        with self.client.settings("config/", decode=json.loads) as settings:
            self.assertEqual((settings.snapshot(), settings.is_current), ({"a": 1}, True))
            self.client.cas("config/a", "1", "2")
            self.client.put("config/a", "{")
            revision = self.client.put("config/b", "3")
            self.wait_until(lambda: settings.revision == revision)
            self.assertEqual(dict(settings.items()), {"a": 2, "b": 3})
            self.client.delete("config/a")
            self.wait_until(lambda: settings.get("a") is None)
        self.assertFalse(settings.is_current)

    def test_invalid_value_is_not_current(self):
        self.client.txn(then=[put_op("config/a", "1"), put_op("config/b", "1")])
        with self.client.settings("config/", decode=int) as running:
            self.client.txn(then=[put_op("config/a", "x"), put_op("config/b", "x")])
            self.wait_until(lambda: running.invalid == {"a", "b"})
            self.assertEqual((running.get("a"), running.is_current), (1, False))
            with self.client.settings("config/", decode=int) as new:
                self.assertEqual(
                    (new.snapshot(), new.invalid, new.is_current), ({}, {"a", "b"}, False)
                )
                self.client.txn(then=[put_op("config/a", "2"), delete_op("config/b")])
                self.wait_until(lambda: new.is_current and running.is_current)
                self.assertEqual((new.snapshot(), running.snapshot()), ({"a": 2}, {"a": 2}))

    def test_transaction_is_one_change(self):
        names = {f"k{number}" for number in range(100)}
        with self.client.settings("config/") as settings:
            first = self.in_thread(next, iter(settings.changes()))
            count = 0
            while not first.done():  # until the iteration has begun
                count += 1
                self.client.txn(then=[put_op(f"config/{name}", str(count)) for name in names])
                self.assertLess(len(set(settings.values())), 2)
            self.assertEqual(first.result(), names)

    def test_change_before_the_iteration(self):
        """A change after the last look at the values is not lost, and an earlier one is old."""
        with self.client.settings("config/") as settings:
            self.client.put("config/seen", "1")
            self.wait_until(lambda: settings.get("seen"))
            self.client.put("config/unseen", "2")
            with self.client.settings("config/") as later:  # so the change has arrived by now
                self.assertEqual(later.get("unseen"), "2")
            first = self.in_thread(next, iter(settings.changes()))
            self.assertEqual(first.result(WAIT_SECONDS), {"unseen"})

    @slow
    def test_deleted_names_are_forgotten(self):
        """Names that come and go do not pile up in a program that only iterates."""
        with self.client.settings("config/") as settings:
            changes = iter(settings.changes())
            first = self.in_thread(next, changes)
            self.client.put("config/gone", "1")
            self.assertEqual(first.result(WAIT_SECONDS), {"gone"})
            self.client.txn(then=[delete_op("config/gone"), put_op("config/new", "2")])
            self.assertEqual(self.in_thread(next, changes).result(WAIT_SECONDS), {"gone", "new"})
            again = self.in_thread(next, iter(settings.changes()))
            self.assertEqual(again.result(WAIT_SECONDS), {"new"})

    def test_keeps_values_without_a_node(self):
        self.client.put("config/a", "1")
        with self.client.settings("config/") as settings:
            self.relay.is_silent = True
            self.relay.cut()
            self.wait_until(lambda: not settings.is_current)
            self.assertEqual(settings.get("a"), "1")
            self.relay.is_silent = False

    def test_current_after_catching_up(self):
        """The last change of the cluster concerns another key, so no change marks the end."""
        other = self.new_client()
        with self.client.settings("config/") as settings:
            self.relay.is_silent = True
            for count in range(1, 6):
                other.put("config/a", str(count) * 20_000)
            other.put("unrelated", "1")
            self.relay.cut()
            self.wait_until(lambda: not settings.is_current)
            self.relay.is_silent, self.relay.bytes_per_second = False, 1e6
            self.relay.cut()
            self.wait_until(lambda: settings.is_current)
            self.assertEqual(settings.get("a", "")[:1], "5")


@for_all_classes()
class GroupTests:
    def test_members_are_listed_in_joining_order_until_they_leave(self):
        group = self.client.group("api")
        with group.join("b:1"), self.client.group("api/v2").join("other"):
            with group.join("a:1"):
                self.assertEqual(group.members(), ["b:1", "a:1"])
            self.assertEqual(next(iter(group.observe())), ["b:1"])
        self.assertEqual(self.keys(), [])

    @slow
    def test_a_member_rejoins_after_its_key_is_deleted(self):
        group = self.client.group("api")
        with group.join("a:1") as member:
            self.client.delete(member.key)
            self.wait_until(lambda: group.members() == ["a:1"])


@for_all_classes(base=OnEtcd)
class RecipeOnEtcdTests(SeveralHoldersTests, ElectionRunTests, GroupTests):
    test_schedule = ScheduleTests.test_each_time_once
    test_lost_run = ScheduleTests.test_lost_run_is_repeated
    test_many_schedules = ScheduleTests.test_many_schedules
    test_settings = SettingsTests.test_follows
    test_settings_together = SettingsTests.test_transaction_is_one_change
