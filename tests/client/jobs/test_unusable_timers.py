"""A worker reports the timers that it cannot run, because nodes may take them for limited ones."""

from tests.client.jobs.timer_support import KEYS, ONCE, LoggingTestCase
from tests.selection import slow
from uring.core.keyspace.commands import Compact
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.timers import Record

MARS = Timetable(None, None, "Mars")


class UnusableTimerTests(LoggingTestCase):
    @slow
    def test_timers_in_an_unknown_zone_are_reported_until_the_last_is_gone(self):
        self.store("plain", Record("id", 0, 0, MARS))
        self.store("keyed", Record("id", 1, 1, MARS, concurrency_key="x"))
        worker = self.worker(per_key=1)
        for name in ("plain", "keyed"):
            (problem,) = self.problems_after(21, worker)
            self.assertRegex(problem, f"the timer '{name}'.*'Mars'.*tzdata")
            self.done(self.timers.cancel(name))
        self.assertEqual(self.problems_after(11, worker), [])

    @slow
    def test_timer_in_an_unknown_zone_is_not_reported_before_it_is_late(self):
        self.store("a", Record("id", 30_000, 30_000, MARS))
        worker = self.worker()
        self.assertEqual(self.problems_after(31, worker), [])
        self.assertEqual(len(self.problems_after(20, worker)), 1)

    @slow
    def test_report_ends_although_the_worker_has_missed_the_cancellation(self):
        self.store("plain", Record("id", 0, 0, MARS))
        self.store("keyed", Record("id", 0, 0, MARS, concurrency_key="x"))
        worker = self.worker()
        self.assertEqual(len(self.problems_after(21, worker)), 1)
        worker.cut_off(1)
        self.done(self.timers.cancel_many(""))
        self.cluster.engine.submit([Compact(self.put("other", ""))], list)
        self.assertEqual(self.problems_after(21, worker), [])

    def test_unreadable_index_entry_is_reported(self):
        self.store("a", Record("id", 0, 0, ONCE))
        self.put(KEYS.due_key("a", 0), "foreign")
        (problem,) = self.problems_after(21, self.worker())
        self.assertRegex(problem, "the timer 'a'.*index entry")

    @slow
    def test_unreadable_record_is_reported_until_it_is_gone(self):
        self.store("a", Record("id", 0, 0, ONCE))
        self.put(KEYS.timer + "a", "from a later release")
        worker = self.worker()
        for seconds in (1, 28, 28):
            (problem,) = self.problems_after(seconds, worker)
            self.assertRegex(problem, "the timer 'a'.*its record")
        self.done(self.timers.cancel("a"))
        self.assertEqual(self.problems_after(15, worker), [])

    def test_reports_end_when_the_worker_stops(self):
        self.store("a", Record("id", 0, 0, MARS))
        self.store("b", Record("id", 0, 0, ONCE))
        self.put(KEYS.timer + "b", "from a later release")
        worker = self.process()
        timers = worker.client.timers("set")
        timers.start(self.job(worker))
        self.assertEqual(len(self.problems_after(21, worker)), 2)
        timers.stop()
        self.assertEqual(self.problems_after(1, worker), [])
