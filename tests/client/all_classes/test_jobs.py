"""Timers, and jobs that end badly, with real threads and event loops."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from functools import partial
from queue import Queue

from tests.client.all_classes.base import for_all_classes
from tests.client.all_classes.on_etcd import OnEtcd
from tests.selection import slow
from tests.support.waiting import WAIT_SECONDS
from uring.client import GiveUp, LockLost, RateLimited, Snooze
from uring.core.rate_limits.planning import BACKDATE_SECONDS_MAX
from uring.errors import NotFound


@for_all_classes()
class TimerTests:
    @slow
    def test_set_run_cancel(self):
        runs, timers = Queue(), self.client.timers("mail")
        timers.set("later", at=datetime(2100, 1, 1, tzinfo=UTC), data=[1])
        running = self.in_thread(timers.run, self.flavour.work(runs.put))
        due = timers.set("order/17", after=0.05, data={"order": 17}).due
        run = runs.get(timeout=WAIT_SECONDS)
        self.assertEqual((run.name, run.timer, run.data), ("mail", "order/17", {"order": 17}))
        self.assertEqual((run.due, run.attempt), (due, 1))
        timers.stop()
        running.result(WAIT_SECONDS)
        self.assertEqual([(each.name, each.data) for each in timers.list()], [("later", [1])])
        self.assertEqual([timers.cancel("later"), timers.cancel("later")], [True, False])
        self.assertEqual(self.keys(), [])

    @slow
    def test_job_snoozes_at_a_rate_limit_and_gives_up(self):
        runs, timers = [], self.client.timers("hooks")
        limit = self.client.rate_limit("hooks", 1, 3600)
        limit.acquire()
        refusal = self.assertRaises(RateLimited, limit.acquire, wait=1)
        self.assertGreater(refusal.retry_after, 3000)

        def job(run):
            runs.append((run.id, run.attempt, run.is_last_attempt))
            raise [Snooze(0), RateLimited("other", 0.01), OSError(), GiveUp("gone")][len(runs) - 1]

        timers.set_many({"a": {"after": 0}})
        timers.start(self.flavour.work(job), retries=5, backoff=(0, 0))
        self.wait_until(lambda: timers.get("a").failed)
        self.assertEqual([each[1:] for each in runs], [(1, False)] * 3 + [(2, False)])
        self.assertEqual(len({each[0] for each in runs}), 1)
        self.flushLoggedErrors(OSError, GiveUp)

    @slow
    def test_callback_gets_the_run_that_was_given_up(self):
        calls, timers = Queue(), self.client.timers("hooks")

        def job(run):
            raise GiveUp("gone")

        def callback(run, error):
            return self.flavour.work(lambda run: calls.put((run.timer, run.data, error)))(run)

        timers.set("a", after=0, data=7)
        running = self.in_thread(partial(timers.run, self.flavour.work(job), on_give_up=callback))
        self.assertEqual(calls.get(timeout=WAIT_SECONDS), ("a", 7, "GiveUp: gone"))
        self.wait_until(lambda: not self.keys("timers/hooks/give_up/timer/"))
        timers.stop()
        running.result(WAIT_SECONDS)
        self.assertEqual(self.keys("timers/hooks/give_up/"), [])
        self.flushLoggedErrors(GiveUp)

    @slow
    def test_shutdown_timeout_hands_a_blocking_job_over(self):
        runs, may_end, timers = Queue(), threading.Event(), self.client.timers("slow")
        self.stack.callback(may_end.set)
        job = self.flavour.work(lambda run: (runs.put(run), may_end.wait()))
        timers.set("a", after=0)
        running = self.in_thread(partial(timers.run, job, max_attempts=1, shutdown_timeout=0))
        runs.get(timeout=WAIT_SECONDS)
        timers.stop()
        running.result(WAIT_SECONDS)
        self.new_client().timers("slow").start(self.flavour.work(runs.put), max_attempts=1)
        self.assertEqual(runs.get(timeout=WAIT_SECONDS).attempt, 2)

    @slow
    def test_set_many_stores_new_timers_and_replaces_existing_ones(self):
        timers = self.client.timers("imported")
        timers.set_many({str(it): {"after": 3600, "data": "old"} for it in range(0, 700, 100)})
        timers.set_many({str(it): {"after": 7200, "data": it} for it in range(700)})
        self.assertEqual({each.data for each in timers.list()}, set(range(700)))
        self.assertEqual(self.client.all_timers()[0]["waiting"], 700)

    @slow
    def test_clients_share_a_rate_limit_and_its_pause(self):
        one, other = (
            client.rate_limit("api", 1, 3600, burst=5)
            for client in (self.client, self.new_client())
        )
        one.acquire(2), other.acquire(2), one.acquire()
        self.assertRaises(RateLimited, other.acquire, wait=0)
        other.pause(86_400)
        self.assertGreater(self.assertRaises(RateLimited, one.acquire, wait=0).retry_after, 80_000)

    @slow
    def test_waiting_callers_get_their_slots_one_after_the_other(self):
        limit = self.client.rate_limit("api", 50)
        began = time.monotonic()
        with ThreadPoolExecutor(8) as pool:
            list(pool.map(lambda _: limit.acquire(), range(24)))
        self.assertGreater(time.monotonic() - began, 23 / 50 - BACKDATE_SECONDS_MAX)

    @slow
    def test_timers_of_the_largest_size_are_claimed_together(self):
        """Many timers of the greatest size are claimed together."""
        timers, data, names = self.client.timers("large"), "ü" * (32 * 1024 - 1), set()
        for number in range(45):
            timers.set(str(number), after=0, data=data)

        def job(run):
            names.add(run.data == data and run.timer)

        timers.start(self.flavour.work(job), concurrency=45)
        self.wait_until(lambda: not self.keys("timers/large/timer/"))
        self.assertEqual(names, {str(number) for number in range(45)})

    @slow
    def test_job_beyond_its_time_limit_cannot_write(self):
        """A job that ignores the limit is left behind, cannot write, and the worker goes on."""
        runs, may_end, timers = Queue(), threading.Event(), self.client.timers("slow")
        self.stack.callback(may_end.set)

        def job(run):
            runs.put(run)
            if run.timer == "hangs":
                may_end.wait(WAIT_SECONDS)

        timers.set("hangs", after=0)
        timers.start(self.flavour.work(job), concurrency=1, time_limit=0.2)
        hanging = runs.get(timeout=WAIT_SECONDS)
        timers.set("next", after=0)
        self.assertEqual(runs.get(timeout=WAIT_SECONDS).timer, "next")
        self.assertFalse(hanging.is_held)
        self.assertRaises(LockLost, hanging.put, "late", "1")
        self.wait_until(lambda: timers.get("hangs").failed)
        self.assertIn("time limit of 0.2 s", timers.get("hangs").error)


@for_all_classes()
class SteeringTests:
    def test_schedule_can_be_steered_by_its_name_alone(self):
        runs = Queue()
        schedule = self.client.schedule("report", "@yearly")
        schedule.start(self.flavour.work(runs.put))
        by_name = self.client.schedule("report")
        by_name.pause()
        by_name.trigger()
        due = runs.get(timeout=WAIT_SECONDS).due
        by_name.resume()
        schedule.stop()
        self.client.run_schedules()
        self.assertEqual([each.due for each in by_name.history()], [due])
        by_name.remove()
        self.assertEqual(self.keys(), [])
        self.assertRaises(NotFound, by_name.trigger)
        self.assertRaises(ValueError, by_name.start, self.flavour.work(print))


@for_all_classes(base=OnEtcd)
class TimerOnEtcdTests(TimerTests):
    pass
