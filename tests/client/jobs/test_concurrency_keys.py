"""Keys take turns, and ``per_key`` limits the runs of each in all workers together."""

from collections import Counter

from msgspec.structs import replace

from tests.client.jobs.fleet import SLEEP
from tests.client.jobs.timer_support import KEYS, KeyedTestCase
from tests.selection import slow
from uring.client import Snooze, delete_op, put_op
from uring.client.jobs.store import as_operations
from uring.client.jobs.timers.queues import backlogs
from uring.client.jobs.timers.queues.backlogs import KEY_PAGE, SCAN_PAGE
from uring.core.keyspace.commands import Compact
from uring.core.recipes.jobs.keyed_timers import PERIOD_MS
from uring.core.recipes.jobs.timers import Record


class ArgumentTests(KeyedTestCase):
    def test_timer_and_run_have_the_key(self):
        self.assertEqual(self.set("a", after=1, concurrency_key="x/%ü").concurrency_key, "x/%ü")
        self.assertIsNone(self.set("b", after=1).concurrency_key)
        self.worker()
        self.clock.run_for(2)
        self.assertEqual(self.runs_by_key(), {"x/%ü": 1, None: 1})
        self.assertEqual(self.stored(), [])
        self.assertEqual(self.timers.local_run("a", concurrency_key="x").concurrency_key, "x")

    def test_invalid_key_is_rejected(self):
        for text, key in [("string", 7), ("empty", ""), ("200", "ü" * 101), ("Unicode", "\udc80")]:
            with self.assertRaisesRegex((ValueError, TypeError), f"concurrency_key .*{text}"):
                self.set("a", after=0, concurrency_key=key)
        self.assertEqual(self.stored(), [])

    def test_invalid_limit_is_rejected(self):
        for name, value in [("per_key", 0), ("per_key", True), ("per_key", 1.5), ("rate_limit", 5)]:
            with self.assertRaisesRegex((ValueError, TypeError), f"{name} must be"):
                self.worker(**{name: value})

    def test_cancelled_timer_leaves_nothing_behind(self):
        self.set("a", after=3600, concurrency_key="x")
        self.set("a", after=7200, concurrency_key="y")
        self.done(self.timers.cancel("a"))
        self.assertEqual(self.stored(), [])

    @slow
    def test_new_key_keeps_the_due_time_of_a_recurring_timer(self):
        self.worker()
        first = self.set("a", every=30, concurrency_key="x")
        self.assertEqual(self.set("a", every=30, concurrency_key="y").due, first.due)
        self.clock.run_for(65)
        self.assertEqual(self.runs_by_key(), {"y": 2})


class SlotTests(KeyedTestCase):
    @slow
    def test_workers_share_the_limit_and_write_nothing_while_it_is_reached(self):
        self.fill("x", 10)
        for _ in range(3):
            self.worker(5, per_key=2)
        self.clock.run_for(1)
        revision = self.revision()
        self.clock.run_for(3)
        self.assertEqual((len(self.starts), self.revision()), (2, revision))
        self.clock.run_for(25)
        self.assertEqual((len(self.starts), self.stored()), (10, []))

    def test_worker_with_an_outdated_view_does_not_take_an_occupied_slot(self):
        self.set("later", after=2, concurrency_key="x")
        worker = self.worker(5, per_key=1)
        self.clock.run_for(1.8)
        worker.pause(0.6)
        self.clock.run_for(0.4)
        slot = KEYS.keyed.slot_key("x", 0)
        self.done(self.admin.client.txn(then=[put_op(slot, "of another worker")]))
        self.clock.run_for(2)
        self.assertEqual(self.names(), [])
        self.done(self.admin.client.txn(then=[delete_op(slot)]))
        self.clock.run_for(1)
        self.assertEqual(self.names(), ["later"])

    def test_worker_without_per_key_has_no_limit(self):
        self.fill("x", 4)
        self.worker(5)
        self.clock.run_for(1)
        self.assertEqual(len(self.starts), 4)

    def test_timers_without_a_key_have_no_limit(self):
        self.set_many("abcd", 0)
        self.worker(5, per_key=1)
        self.clock.run_for(1)
        self.assertEqual(len(self.starts), 4)

    @slow
    def test_timers_of_a_key_start_in_order(self):
        self.fill("x", 5 * KEY_PAGE)
        self.worker(0.01, per_key=1)
        self.worker(0.01, per_key=1)
        self.clock.run_for(10)
        self.assertEqual(self.names(), [f"x/{number:04}" for number in range(5 * KEY_PAGE)])

    def test_waiting_for_a_retry_or_a_snooze_holds_no_slot(self):
        self.behaviour |= {"x/0000": OSError(), "x/0001": Snooze(60)}
        self.fill("x", 3)
        self.worker(per_key=1, retries=1, backoff=(60, 60))
        self.clock.run_for(1)
        self.assertEqual(self.names(), ["x/0000", "x/0001", "x/0002"])

    def test_largest_limit_holds(self):
        self.fill("x", 10)
        self.worker(60, per_key=1)
        self.clock.run_for(1)
        self.worker(60, per_key=3)
        self.clock.run_for(3)
        self.assertEqual(len(self.starts), 3)

    def test_crashed_run_keeps_its_place_and_frees_its_slot(self):
        self.fill("x", 2)
        first = self.worker(60, per_key=1)
        self.clock.run_for(1)
        self.worker(per_key=1)
        first.kill()
        self.clock.run_for(5)
        self.assertEqual((self.names(), self.stored()), (["x/0000", "x/0000", "x/0001"], []))

    def test_timer_that_gets_another_key_during_its_run_frees_its_slot(self):
        self.fill("x", 2)
        self.worker(2, per_key=1)
        self.clock.run_for(1)
        self.set("x/0000", after=0, concurrency_key="y")
        self.clock.run_for(10)
        self.assertEqual((self.runs_by_key(), self.stored()), ({"x": 2, "y": 1}, []))

    @slow
    def test_worker_recovers_from_a_compacted_watch(self):
        worker = self.worker(per_key=1)
        self.clock.run_for(1)
        worker.cut_off(3)
        self.fill("x", 3)
        self.cluster.engine.submit([Compact(self.put("x", "1"))], list)
        self.clock.run_for(10)
        self.assertEqual((len(self.starts), self.stored()), (3, []))


class FairnessTests(KeyedTestCase):
    @slow
    def test_backlog_does_not_delay_other_timers(self):
        self.fill("busy", 2 * SCAN_PAGE)
        self.fill("early", 1)
        self.worker(0.05, concurrency=1)
        self.clock.run_for(0.5)
        self.fill("late", 1)
        self.set("plain", after=0)
        self.clock.run_for(0.5)
        self.assertEqual(self.runs_by_key().keys(), {"busy", "early", "late", None})

    @slow
    def test_new_worker_skips_a_backlog_that_has_grown_for_hours(self):
        self.patch(backlogs, "SCAN_PAGE", 5)
        old = {
            f"m/{number:04}": {"after": number * PERIOD_MS / 1000, "concurrency_key": "m"}
            for number in range(300)
        }
        self.done(self.timers.set_many(old))
        for key in ("a", "m.", "m0", "z"):
            self.fill(key, 7, after=3000)
        self.fill("future", 7, after=3030)
        self.clock.run_for(3000)
        process = self.process(delay=lambda: 0.01)
        process.client.timers("set").start(self.job(process), per_key=1)
        self.clock.run_for(0.5)
        self.assertEqual(self.runs_by_key().keys(), {"a", "m", "m.", "m0", "z"})
        self.clock.run_for(35)
        self.assertEqual([it for it in self.names() if it in old], list(old))
        self.assertEqual((len(self.starts), self.stored()), (335, []))

    def test_backlog_without_keys_does_not_delay_a_key(self):
        self.set_many([f"plain/{number}" for number in range(100)], 0)
        self.worker(0.1, concurrency=1)
        self.fill("x", 1)
        self.clock.run_for(0.5)
        self.assertIn("x/0000", self.names())

    @slow
    def test_key_does_not_make_up_for_the_time_that_it_has_waited(self):
        self.behaviour["x/0000"] = SLEEP
        self.fill("x", 50)
        self.fill("y", 200)
        self.fill("z", 200)
        self.worker(0.05, concurrency=2, per_key=1, time_limit=3)
        self.clock.run_for(4)
        last = Counter(each.run.concurrency_key for each in self.starts[-18:])
        self.assertLessEqual(max(last.values()) - min(last.values()), 2, last)

    @slow
    def test_keys_stay_level_among_unequal_workers(self):
        keys = [f"k{number}" for number in range(60)]
        for key in keys:
            self.fill(key, 25)
        for concurrency in (1, 2, 8):
            self.worker(0.05, concurrency=concurrency, per_key=2)
        self.clock.run_for(15)
        counts = dict.fromkeys(keys, 0)
        for each in self.starts:
            counts[each.run.concurrency_key] += 1
            self.assertLessEqual(max(counts.values()) - min(counts.values()), 2)
        self.assertEqual(set(counts.values()), {25})

    @slow
    def test_future_timers_take_no_memory_and_start_on_time(self):
        self.fill("before", 1, after=65)
        process = self.process()
        timers = process.client.timers("set", ttl=2)
        timers.start(self.job(process))
        self.clock.run_for(1)
        self.fill("after", 1, after=34)
        self.clock.run_for(1)
        self.assertEqual(timers._worker._selection.queue._keyed.backlogs.by_key, {})
        self.clock.run_for(70)
        self.assertEqual([round(each.at, 1) for each in self.starts], [35, 65])


class OlderReleaseTests(KeyedTestCase):
    """Release 0.5 drops the key when it writes a record, and knows neither entries nor slots."""

    def rewrite(self, name, more=()):
        record = Record.decode(self.done(self.admin.client.get(KEYS.timer + name)))
        changes = KEYS.changes(name, None, replace(record, concurrency_key=None))
        self.done(self.admin.client.txn(then=as_operations(changes | dict.fromkeys(more))))

    def test_timer_that_has_lost_its_key_runs_once(self):
        self.set("a", after=1, concurrency_key="x")
        self.rewrite("a")
        self.worker(0.5, per_key=1)
        self.clock.run_for(5)
        self.assertEqual((self.runs_by_key(), self.stored()), ({None: 1}, []))

    def test_entries_of_a_deleted_timer_are_removed(self):
        self.fill("x", 2)
        self.done(self.admin.client.txn(then=[delete_op(KEYS.timer + "x/0000")]))
        self.worker(per_key=1)
        self.clock.run_for(1)
        self.assertEqual((self.names(), self.stored()), (["x/0001"], []))

    def test_slot_of_a_recovered_run_is_freed(self):
        self.fill("x", 2)
        first = self.worker(60, per_key=1)
        self.clock.run_for(1)
        first.kill()
        self.rewrite("x/0000", [KEYS.run + "x/0000"])
        self.worker(per_key=1)
        self.clock.run_for(5)
        self.assertEqual((self.runs_by_key(), self.stored()), ({"x": 2, None: 1}, []))
