"""Timers, with several workers on a simulated clock."""

from collections import Counter
from datetime import UTC, datetime, timedelta

from tests.client.jobs.fleet import SLEEP
from tests.client.jobs.timer_support import KEYS, TimersTestCase
from tests.selection import slow
from uring.client import Snooze, put_op
from uring.client.jobs.timers.queues.due_queue import PAGE
from uring.core.keyspace.commands import Compact
from uring.core.recipes.jobs.timers import ClaimInfo, Entry, Record


class SettingTests(TimersTestCase):
    def test_get_and_list(self):
        at = datetime(2030, 1, 1, 0, 0, 0, 400, UTC)
        once = self.set("a/1", at=at, zone="Asia/Tokyo", data={"n": [1, None]})
        self.assertEqual(once.due.isoformat(), "2030-01-01T09:00:00.001000+09:00")
        self.set("a/2", cron="0 8 * * MON")
        self.set("b", every=timedelta(minutes=1))
        self.assertEqual(self.done(self.timers.get("a/1")), once)
        self.assertIsNone(self.done(self.timers.get("a")))
        found = self.done(self.timers.list("a/"))
        self.assertEqual([each.data for each in found], [{"n": [1, None]}, None])
        self.assertEqual(found[1].due, datetime(1970, 1, 5, 8, tzinfo=UTC))
        self.assertEqual(self.done(self.timers.list(limit=1)), [once])

    def test_invalid_argument_keeps_the_existing_timer(self):
        """A wrong argument leaves the former timer alone."""
        former = self.set("a", after=5)
        for text, name, arguments in [
            ("exactly one", "a", {}),
            ("exactly one", "a", {"after": 1, "every": 1}),
            ("after must be", "a", {"after": -1}),
            ("after must be", "a", {"after": float("nan")}),
            ("needs a time zone", "a", {"at": datetime(2030, 1, 1)}),
            ("must be a datetime", "a", {"at": 5}),
            ("from 1970", "a", {"at": datetime.max.replace(tzinfo=UTC)}),
            ("is not valid", "a", {"cron": "61 * * * *"}),
            ("is unknown", "a", {"after": 1, "zone": "Mars"}),
            ("missed must be", "a", {"every": 1, "missed": "none"}),
            ("must be JSON", "a", {"after": 1, "data": {1, 2}}),
            ("64 KiB", "a", {"after": 1, "data": "x" * 65535}),
            ("must not be empty", "", {"after": 1}),
            ("at most 1024 bytes", "ü" * 513, {"after": 1}),
        ]:
            with self.assertRaisesRegex((ValueError, TypeError), text):
                self.timers.check(name, **arguments)
            with self.assertRaisesRegex((ValueError, TypeError), text):
                self.set(name, **arguments)
        self.assertEqual(self.done(self.timers.list()), [former])
        self.assertRaises(ValueError, self.admin.client.timers, "a/b")

    def test_local_run_needs_no_cluster(self):
        self.cluster.leave()
        first, second = (self.timers.local_run("a", {"n": 1}) for _ in range(2))
        self.assertEqual((first.timer, first.data, first.is_held), ("a", {"n": 1}, True))
        self.assertNotEqual(first.id, second.id)


class RunningTests(TimersTestCase):
    def test_ending_that_a_dead_worker_has_left_is_deleted(self):
        self.done(self.admin.client.txn(then=[put_op(KEYS.ending + "a", "succeeded")]))
        self.worker()
        self.clock.run_for(2)
        self.assertEqual(self.stored(), [])

    def test_replaced_and_cancelled(self):
        self.set("missed", after=0)
        self.clock.run_for(1)
        self.worker()
        for name in ("earlier", "later", "cancelled"):
            self.set(name, after=5)
        self.set("earlier", after=2)
        self.set("later", after=8)
        self.assertTrue(self.done(self.timers.cancel("cancelled")))
        self.clock.run_for(20)
        found = [(each.name, round(each.at)) for each in self.starts]
        self.assertEqual(found, [("missed", 1), ("earlier", 3), ("later", 9)])
        self.assertEqual(self.stored(), [])

    def test_set_during_a_run(self):
        """The new timer is kept, and waits for the run, although another worker is idle."""
        self.worker(3), self.worker(3)
        self.set("a", after=1, data=1)
        self.clock.run_for(2)
        self.assertTrue(self.done(self.timers.cancel("a")))
        self.set("a", after=0, data=2)
        self.clock.run_for(10)
        self.assertEqual([(it.run.data, round(it.at)) for it in self.starts], [(1, 1), (2, 4)])
        self.assertEqual(self.stored(), [])

    def test_cancelled_during_a_run(self):
        worker = self.worker(3)
        self.set("a", every=1)
        self.clock.run_for(2)
        self.done(self.timers.cancel("a"))
        worker.kill()
        self.worker()
        self.clock.run_for(5)
        self.assertEqual((len(self.starts), self.stored()), (1, []))

    def test_missed_selects_the_overdue_runs(self):
        self.set("all", every=2, missed="all")
        self.set("last", every=2)
        self.clock.run_for(7)
        self.worker()
        self.clock.run_for(2)
        self.assertEqual((self.dues("all"), self.dues("last")), ([2, 4, 6, 8], [6, 8]))
        self.assertEqual(len({each.run.id for each in self.starts}), 6)

    @slow
    def test_last_failure_keeps_a_single_timer_and_continues_a_recurring_one(self):
        """A timer for one time stays with its error, and a recurring one goes on."""
        self.behaviour = {"once": OSError("no"), "again": OSError("no")}
        self.worker(retries=2)
        self.set("once", after=1)
        self.set("again", every=10)
        self.clock.run_for(21.5)
        self.assertEqual(self.attempts("once"), [(1, 1), (2, 2), (3, 4)])
        self.assertEqual(self.attempts("again"), [(1, 10), (2, 11), (3, 13), (1, 20), (2, 21)])
        timer = self.done(self.timers.get("once"))
        self.assertEqual((timer.failed, timer.error, timer.attempts), (True, "OSError: no", 3))
        self.behaviour = {}
        self.set("once", after=0)
        self.done(self.timers.cancel("again"))
        self.clock.run_for(1)
        self.assertEqual((self.attempts("once")[-1][0], self.stored()), (1, []))

    def test_running_timers_of_a_killed_worker_restart_immediately(self):
        """Only its running timers start again, and they do so at once."""
        self.set_many(map(str, range(12)), 1)
        first = self.worker(2, concurrency=3)
        self.clock.run_for(2)
        first.kill()
        self.worker(2, concurrency=20)
        self.clock.run_for(0.5)
        self.assertEqual(Counter(each.run.attempt for each in self.starts), {1: 12, 2: 3})

    def test_others_take_the_share_of_a_busy_worker(self):
        """Others take the timers of its share."""
        self.worker(100, concurrency=1), self.worker()
        self.set_many(map(str, range(30)), 1)
        self.clock.run_for(1.5)
        self.assertEqual(len(self.starts), 30)

    @slow
    def test_workers_share_timers_and_claim_them_in_batches(self):
        """Workers share the timers, claim them in batches, and are silent while nothing is due."""
        names = [f"now/{number}" for number in range(2 * PAGE + 100)]
        workers = [self.worker(concurrency=20) for _ in range(3)]
        self.set_many((f"later/{number}" for number in range(PAGE + 100)), 1000)
        self.set_many(names, 5)
        self.cluster.asked.clear()
        self.clock.run_for(7)
        self.assertEqual(sorted(each.name for each in self.starts), sorted(names))
        shares = Counter(each.process for each in self.starts)
        self.assertGreater(min(shares[each] for each in workers), 250)
        self.assertLess(self.cluster.asked.count("Txn"), len(names) / 12)
        self.cluster.asked.clear()
        self.clock.run_for(60)
        self.assertEqual(set(self.cluster.asked), {"KeepAlive"})

    @slow
    def test_history_is_gone(self):
        """A worker that cannot resume its watch reads the index again."""
        worker = self.worker()
        self.clock.run_for(1)
        worker.cut_off(3)
        self.set("a", after=1)
        self.cluster.engine.submit([Compact(self.put("x", "1"))], list)
        self.clock.run_for(8)
        self.assertEqual(len(self.starts), 1)

    def test_keys_of_another_cluster(self):
        """After a copy, the index can be out of date, and a new worker can have an old lease."""
        self.set("a", after=5)
        self.set("b", after=0)
        stale = put_op(KEYS.due_key("a", 1000), '{"id":"former"}')
        record = Record.decode(self.done(self.admin.client.get(KEYS.timer + "b")))
        claim = put_op(KEYS.run + "b", ClaimInfo(record.id, 1, "gone", 0).encode())
        self.done(self.admin.client.txn(then=[stale, claim, put_op(KEYS.due + "x", "foreign")]))
        self.worker()
        self.clock.run_for(10)
        self.assertEqual((self.attempts("a"), self.attempts("b")), ([(1, 5)], [(2, 0)]))
        self.assertEqual(self.stored(), [KEYS.due + "x"])


class StaleIndexTests(TimersTestCase):
    def test_stale_entry_that_falls_due_during_a_run_is_removed_afterwards(self):
        self.worker(seconds=3)
        self.set("a", after=0)
        self.put(KEYS.due_key("a", 1000), Entry("overwritten").encode())
        self.clock.run_for(6)
        self.assertEqual((len(self.starts), self.stored()), (1, []))


class SharingTests(TimersTestCase):
    def delays(self, prefix):
        starts = [each for each in self.starts if each.name.startswith(prefix)]
        return [each.at - each.run.due.timestamp() for each in starts]

    def test_idle_worker_immediately_takes_the_share_of_a_full_one(self):
        self.behaviour["blocks"] = SLEEP
        self.worker(concurrency=1)
        self.set("blocks", after=0)
        self.clock.run_for(1)
        self.worker()
        self.clock.run_for(1)
        for number in range(10):
            self.set(f"quick/{number}", after=0)
            self.clock.run_for(0.2)
        self.assertEqual(len(self.delays("quick")), 10)
        self.assertLess(max(self.delays("quick")), 0.03)

    @slow
    def test_share_of_a_blocked_worker_does_not_wait_for_the_backlog_of_others(self):
        self.behaviour["blocks"] = SLEEP
        self.worker(concurrency=1)
        self.set("blocks", after=0)
        self.clock.run_for(1)
        self.worker(seconds=0.1, concurrency=1)
        self.set_many([f"early/{number}" for number in range(10)], 2)
        self.set_many([f"late/{number}" for number in range(100)], 2.1)
        self.clock.run_for(4)
        self.assertEqual(len(self.delays("early")), 10)

    @slow
    def test_many_slow_workers_rarely_conflict(self):
        for _ in range(8):
            process = self.process(delay=lambda: 0.1)
            process.client.timers("set").start(self.job(process))
        self.clock.run_for(2)
        for step in range(20):
            self.set_many([f"{step}/{number}" for number in range(40)], 2 + step / 20)
        self.cluster.asked.clear()
        self.clock.run_for(6)
        self.assertEqual((len(self.starts), self.stored()), (800, []))
        self.assertLess(self.cluster.asked.count("Txn"), 1.6 * 800 / 8)


class StoppingTests(TimersTestCase):
    def start(self, seconds):
        process = self.process()
        timers = process.client.timers("set", ttl=2)
        timers.start(self.job(process, seconds))
        return process, timers

    @slow
    def test_stop_in_a_full_cluster_lets_the_job_finish(self):
        _, timers = self.start(seconds=20)
        self.set("a", after=0)
        self.clock.run_for(1)
        self.worker()
        self.clock.run_for(1)
        self.cluster.engine.is_full = True
        timers.stop()
        self.clock.run_for(25)
        self.assertEqual((len(self.starts), self.stored()), (1, []))

    def test_worker_that_is_stopped_during_a_job_leaves_no_task(self):
        _, timers = self.start(seconds=2)
        self.set("a", after=0)
        self.clock.run_for(1)
        timers.stop()
        self.clock.run_for(5)
        self.assertEqual([each for each in timers._worker._tasks if not each.is_done], [])

    def test_unusable_exception_fails_only_its_timer(self):
        class Broken(Snooze):
            def __init__(self):
                pass

        self.behaviour["a"] = Broken()
        self.start(seconds=0)
        self.set("a", after=0)
        self.clock.run_for(1)
        self.flushLoggedErrors(AttributeError)
        self.assertTrue(self.done(self.timers.get("a")).failed)

    def test_successful_scheduled_run_is_not_lost_afterwards(self):
        process = self.process()
        process.client.schedule("job", every=2).start(self.job(process, 0.5))
        self.clock.run_for(3)
        self.assertFalse(self.starts[0].run.when_lost().called)
