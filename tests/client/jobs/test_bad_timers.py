"""Timers and workers that must not harm the others, on a simulated clock."""

import os

from freezegun import freeze_time
from msgspec import Raw
from time_machine import travel
from twisted.internet.defer import CancelledError, Deferred

from tests.client.jobs.fleet import CRASH, SLEEP
from tests.client.jobs.timer_support import KEYS, ONCE, LoggingTestCase
from tests.selection import slow
from uring.client.configuration import TIMEOUT_SECONDS
from uring.client.jobs.store import as_operations
from uring.client.jobs.timers.queues import due_queue
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.retry_and_crash_rules import GIVEN_UP
from uring.core.recipes.jobs.schedules.keys import STATE, WORKER
from uring.core.recipes.jobs.schedules.state import WorkerInfo as ScheduleWorker
from uring.core.recipes.jobs.timers import ClaimInfo, Entry, Record, TimerKeys, WorkerInfo
from uring.errors import Unavailable

YEAR = 366 * 86400


class SetNameTests(LoggingTestCase):
    def test_a_new_set_cannot_have_a_control_character_in_its_name(self):
        timers = self.admin.client.timers("a\x1b[2J")
        self.assertRaises(ValueError, self.done, timers.set("a", after=60))
        self.assertRaises(ValueError, self.done, timers.set_many({"a": {"after": 60}}))
        self.assertEqual(self.keys("timers/"), [])

    def test_a_stored_set_with_a_control_character_keeps_working(self):
        changes = TimerKeys("a\nb").changes("old", None, Record("id", 0, 0, ONCE))
        self.done(self.admin.client.txn(then=as_operations(changes)))
        self.done(self.admin.client.timers("a\nb").set("new", after=1))
        process = self.process()
        process.client.timers("a\nb", ttl=2).start(self.job(process, 0))
        self.clock.run_for(2)
        self.assertEqual(self.names(), ["old", "new"])


class UnusableRecordTests(LoggingTestCase):
    def test_timers_in_an_unknown_zone_are_left_alone_and_hide_no_others(self):
        self.patch(due_queue, "PAGE", 3)
        for number in range(10):
            self.store(f"mars/{number}", Record("id", 0, 0, Timetable("* * * * *", None, "Mars")))
        before = self.done(self.admin.client.page(KEYS.due)).items
        self.worker()
        self.set("good", after=1)
        self.clock.run_for(2)
        self.assertEqual(self.names(), ["good"])
        self.assertEqual(self.done(self.admin.client.page(KEYS.due)).items, before)
        self.assertEqual(len(self.done(self.timers.list())), 10)
        self.assertLogged("'Mars'")

    def test_index_key_of_0_4_gets_the_unknown_zone(self):
        record = Record("id", 0, 0, Timetable(None, None, "Mars"))
        self.store("a", record)
        self.put(KEYS.due_key("a", 0), Entry("id").encode())
        self.worker()
        self.clock.run_for(1)
        stored = self.done(self.admin.client.get(KEYS.due_key("a", 0)))
        self.assertEqual((Entry.decode(stored), self.starts), (record.entry, []))

    def test_crashed_timer_in_an_unknown_zone_does_not_stop_the_worker(self):
        record = Record("id", 0, 0, Timetable("* * * * *", None, "Mars"))
        self.store("a", record, ClaimInfo("id", 99, "gone", 0))
        self.worker()
        self.set("good", after=1)
        self.clock.run_for(2)
        self.assertEqual(self.names(), ["good"])
        self.assertIn(KEYS.run + "a", self.stored())

    def test_invalid_records_show_an_error_and_stop_nothing(self):
        invalid = {
            "cron": Record("id", 0, 0, Timetable("61 * * * *", None, "UTC"), "all"),
            "every": Record("id", 0, 0, Timetable(None, 0, "UTC")),
            "due": Record("id", 2**62, 0, ONCE),
            "data": Record("id", 0, 0, ONCE, data=Raw(b"1e999")),
        }
        for name, record in invalid.items():
            self.store(name, record)
        self.worker()
        self.set("good", after=1)
        self.clock.run_for(2)
        self.assertEqual(self.names(), ["good"])
        failing = {each.name for each in self.done(self.timers.list()) if each.error}
        self.assertEqual(failing, set(invalid))

    @slow
    def test_unreadable_record_is_kept_and_runs_once_it_is_readable(self):
        record = Record("id", 0, 0, ONCE)
        self.store("a", record)
        self.put(KEYS.timer + "a", "from a later release")
        self.worker()
        self.clock.run_for(1)
        self.assertEqual(self.done(self.admin.client.get(KEYS.timer + "a")), "from a later release")
        self.assertLogged("cannot read its record")
        self.put(KEYS.timer + "a", record.encode())
        self.clock.run_for(31)
        self.assertEqual((self.names(), self.stored()), (["a"], []))

    def test_schedule_state_overwritten_during_a_run_spares_other_schedules(self):
        process = self.process()
        for name, seconds in (("a", 1), ("b", 5)):
            process.client.schedule(name, every=10).start(self.job(process, seconds))
        self.clock.run_for(10.5)
        self.put(STATE + "a", "foreign")
        self.clock.run_for(6)
        self.assertEqual([each.error for each in self.history("b")], [None])

    def test_schedule_with_a_foreign_state_runs_once_the_state_is_repaired(self):
        process = self.process()
        process.client.schedule("job", every=10).start(self.job(process))
        self.clock.run_for(1)
        state = self.done(self.admin.client.get(STATE + "job"))
        self.put(STATE + "job", "foreign")
        self.clock.run_for(10)
        self.assertEqual(self.starts, [])
        self.assertLogged("job cannot run")
        self.put(STATE + "job", state)
        self.clock.run_for(1)
        self.assertEqual(self.dues("job"), [10])


@slow
class TransientErrorTests(LoggingTestCase):
    """Each fault lasts until the client's own retries of a request have run out."""

    def test_worker_that_starts_during_an_outage_stores_keep_and_runs_timers(self):
        self.set("a", after=0)
        process = self.process()
        process.cut_off(2 * TIMEOUT_SECONDS)
        process.client.timers("set", keep=100).start(self.job(process))
        self.clock.run_for(3 * TIMEOUT_SECONDS)
        self.assertEqual(
            [each.outcome for each in self.done(self.timers.history("a"))], ["succeeded"]
        )

    def test_timer_of_a_killed_worker_restarts_after_a_failed_search_for_its_claim(self):
        first = self.worker(100)
        self.set("a", after=0)
        self.clock.run_for(1)
        second = self.worker()
        self.clock.run_for(1)
        second.loses_answer = lambda: self.cluster.asked[-1] == "List"
        first.kill()
        self.clock.run_for(2 * TIMEOUT_SECONDS)
        self.assertEqual([each.process for each in self.starts], [first])
        second.loses_answer = lambda: False
        self.clock.run_for(2)
        self.assertEqual([each.process for each in self.starts], [first, second])


class BusyTimerTests(LoggingTestCase):
    def catch_up(self, *names):
        """Start timers that have missed far more runs than a test can make up for."""
        self.clock.run_for(100)
        for name in names:
            self.store(name, Record("id", 0, 0, Timetable(None, 10, "UTC"), "all"))
        self.worker(concurrency=1)
        self.clock.run_for(0.1)
        return self.process(delay=lambda: 0.05).client

    @slow
    def test_timers_that_catch_up_let_a_new_one_start(self):
        self.catch_up("a", "b", "c")
        self.set("new", after=0)
        self.clock.run_for(0.2)
        self.assertIn("new", self.names())

    @slow
    def test_cancel_takes_effect_over_a_slow_link(self):
        self.assertTrue(self.done(self.catch_up("a").timers("set").cancel("a")))
        self.clock.run_for(0.1)
        self.assertEqual(self.stored(), [])

    @slow
    def test_replacement_takes_effect_over_a_slow_link(self):
        self.done(self.catch_up("a").timers("set").set("a", after=1, data="new"))
        self.clock.run_for(2)
        self.assertEqual((self.starts[-1].run.data, self.stored()), ("new", []))

    @slow
    def test_change_that_keeps_conflicting_raises_after_the_timeout(self):
        client = self.catch_up("a")
        calls, began = client._context.calls, self.clock.seconds()
        calls._limits = calls._limits._replace(timeout=0.5)
        with self.assertRaisesRegex(Unavailable, "kept changing"):
            self.done(client.timers("set").set("a", every=0.01, missed="all", data=1))
        self.assertLess(self.clock.seconds() - began, 0.7)

    def test_crashed_timers_do_not_hide_a_new_one(self):
        self.patch(due_queue, "PAGE", 3)
        for number in range(10):
            self.behaviour[str(number)] = SLEEP
            self.store(str(number), Record("id", 0, 0, ONCE, attempts=2, crashes=2))
        self.worker()
        self.set("new", after=1)
        self.clock.run_for(2)
        self.assertEqual(self.names(), ["0", "new"])


class SetAgainTests(LoggingTestCase):
    def test_due_runs_are_kept_and_get_the_new_data(self):
        self.set("a", every=10, missed="all", data=1)
        self.clock.run_for(25)
        self.assertEqual(self.set("a", every=10, missed="all", data=2).due.timestamp(), 10)
        self.worker()
        self.clock.run_for(1)
        self.assertEqual((self.dues("a"), {it.run.data for it in self.starts}), ([10, 20], {2}))

    @slow
    def test_retries_and_the_run_id_are_kept(self):
        self.behaviour["a"] = OSError()
        self.worker(0, retries=2)
        self.set("a", cron="* * * * *")
        self.clock.run_for(61.5)
        self.set("a", cron="* * * * *", data=2)
        self.clock.run_for(10)
        self.assertEqual(self.attempts("a"), [(1, 60), (2, 61), (3, 63)])
        self.assertEqual(len({each.run.id for each in self.starts}), 1)

    def test_setter_whose_clock_is_behind_repeats_no_run(self):
        self.worker()
        self.set("a", every=10)
        self.clock.run_for(11)
        self.done(self.process(skew=-5).client.timers("set").set("a", every=10))
        self.clock.run_for(10)
        self.assertEqual(self.dues("a"), [10, 20])

    def test_data_set_during_a_run_is_kept(self):
        self.worker(3)
        self.set("a", every=10, data=1)
        self.clock.run_for(11)
        self.set("a", every=10, data=2)
        self.clock.run_for(10)
        self.assertEqual([(it.run.data, it.at // 1) for it in self.starts], [(1, 10), (2, 20)])

    def test_other_timetable_starts_from_now(self):
        self.set("a", every=10, missed="all")
        self.clock.run_for(25)
        self.assertEqual(self.set("a", every=20, missed="all").due.timestamp(), 40)

    def test_job_that_replaces_its_timer_and_fails_leaves_the_error(self):
        async def renew(run):
            await timers.set("a", after=100)
            raise OSError("declined")

        timers = self.process().client.timers("set")
        timers.start(renew, retries=3)
        self.set("a", after=0)
        self.clock.run_for(10)
        timer = self.get("a")
        found = timer.error, round(timer.due.timestamp()), timer.failed
        self.assertEqual(found, ("OSError: declined", 100, False))
        self.assertIn(KEYS.failed + "a", self.stored())


class AttemptTests(LoggingTestCase):
    def start(self, process, seconds=0.0, **options):
        process.client.timers("set").start(self.job(process, seconds), **options)

    def test_failure_after_a_crash_respects_max_attempts(self):
        self.store("a", Record("id", 0, 0, ONCE), ClaimInfo("id", 99, "gone", 0))
        self.behaviour["a"] = OSError()
        self.worker(retries=5, max_attempts=2)
        self.clock.run_for(10)
        self.assertEqual((self.attempts("a"), self.get("a").failed), ([(2, 0)], True))

    @slow
    def test_shutdowns_do_not_use_up_max_attempts(self):
        self.set("a", after=0)
        self.behaviour = {"a": SLEEP, "job": SLEEP}
        options = {"retries": 5, "max_attempts": 2}
        for _ in range(3):
            process = self.process()
            self.start(process, **options)
            process.client.schedule("job", every=1, **options).start(self.job(process))
            running = Deferred.fromCoroutine(process.client.run_schedules())
            self.clock.run_for(1.2)
            if len(self.processes) < 3:
                running.cancel()
                self.clock.run_for(0.3)
                self.failureResultOf(running, CancelledError)
                if len(self.processes) == 2:
                    self.behaviour = {"a": OSError(), "job": OSError()}
        self.clock.run_for(3)
        for name in ("a", "job"):
            self.assertEqual([it for it, _ in self.attempts(name)][:4], [1, 2, 3, 4])
        self.assertEqual((len(self.attempts("a")), self.get("a").failed), (4, True))

    @slow
    def test_good_job_finishes_although_other_timers_keep_killing_its_process(self):
        self.set("good", after=0)
        for number in range(1, 10):
            self.behaviour[f"bad/{number}"] = CRASH
            self.set(f"bad/{number}", after=8 * number)
        self.supervise(lambda process: self.start(process, 15, max_attempts=3), 1, 60)
        self.assertIsNone(self.get("good"))

    @slow
    def test_crashing_job_is_given_up_and_logged_in_a_worker_that_is_never_idle(self):
        self.behaviour["bad"] = CRASH
        self.set("bad", after=2)
        for name in "abc":
            self.set(name, every=0.5)
        self.supervise(lambda process: self.start(process, 1, max_attempts=2), 1, 25)
        self.assertEqual(self.get("bad").error, GIVEN_UP)
        self.assertLogged("'bad' of 'set' is given up")

    @slow
    def test_isolated_job_that_hangs_holds_others_back_for_a_limited_time(self):
        self.behaviour["hangs"] = SLEEP
        self.store("hangs", Record("id", 0, 0, ONCE, attempts=3, crashes=3))
        self.worker(max_attempts=2)
        self.set("other", after=1)
        self.clock.run_for(65)
        self.assertEqual(self.attempts("other"), [(1, 60)])

    def test_timeout_is_logged_as_an_error(self):
        self.behaviour["a"] = SLEEP
        self.worker(time_limit=1)
        self.set("a", after=0)
        self.clock.run_for(2)
        self.assertLogged("time limit")

    def test_plain_function_runs_once(self):
        calls = []
        self.process().client.timers("set").start(calls.append, retries=3)
        self.set("a", after=0)
        self.clock.run_for(10)
        self.assertEqual((len(calls), self.stored()), (1, []))

    def test_generator_is_never_a_success(self):
        def generator(run):
            yield

        timers = self.process().client.timers("set")
        self.assertRaises(TypeError, timers.start, generator)
        timers.start(lambda run: generator(run))
        self.set("a", after=0)
        self.clock.run_for(1)
        self.assertTrue(self.get("a").failed)
        self.flushLoggedErrors(TypeError)

    def test_timers_start_again_after_the_client_was_closed(self):
        process = self.process()
        timers = process.client.timers("set")
        for name in "ab":
            timers.start(self.job(process))
            self.assertRaises(RuntimeError, timers.start, self.job(process))
            self.set(name, after=0)
            self.clock.run_for(1)
            self.done(process.client.close())
        self.assertEqual(self.names(), ["a", "b"])


class WrongClockTests(LoggingTestCase):
    def fast_worker(self, skew=YEAR):
        process = self.process(skew=skew)
        process.client.timers("set").start(self.job(process))
        self.set("soon", after=5)
        self.set("later", after=86400)
        return process

    def reported(self, prefix, kind):
        (item,) = self.done(self.admin.client.page(prefix)).items
        return kind.decode(item.value).clock_ahead

    def test_timers_start_by_the_time_of_the_cluster(self):
        self.fast_worker()
        self.clock.run_for(30)
        self.assertEqual((self.names(), self.attempts("soon")), (["soon"], [(1, 5)]))
        self.assertEqual(self.reported(KEYS.worker, WorkerInfo), YEAR)
        self.assertLogged("ahead of the cluster's")

    def test_schedules_start_by_the_time_of_the_cluster(self):
        process = self.process(skew=YEAR)
        process.client.schedule("job", every=10).start(self.job(process))
        self.clock.run_for(25)
        self.assertEqual(self.dues("job"), [10, 20])
        self.assertEqual(self.reported(WORKER, ScheduleWorker), YEAR)

    def test_jump_of_a_running_worker_and_its_correction_are_noticed(self):
        process = self.fast_worker(skew=0)
        self.clock.run_for(1)
        process.skew = YEAR
        self.clock.run_for(10)
        self.assertEqual((self.names(), self.reported(KEYS.worker, WorkerInfo)), (["soon"], YEAR))
        process.skew = 0
        self.clock.run_for(11)
        self.assertEqual(self.reported(KEYS.worker, WorkerInfo), 0)

    def test_one_node_with_a_wrong_clock_is_outvoted(self):
        self.cluster.skews = [-0.5, 100, 100]
        self.fast_worker(skew=100)
        self.clock.run_for(1)
        self.assertEqual((self.names(), self.errors), (["soon"], []))

    def test_variable_turns_the_protection_off(self):
        self.patch(os, "environ", {**os.environ, "URING_TRUST_CLOCK": "1"})
        self.fast_worker()
        self.clock.run_for(1)
        self.assertEqual(self.names(), ["soon", "later"])

    @slow
    def test_freezegun_turns_the_protection_off(self):
        with freeze_time("2030-01-01"):
            self.fast_worker()
            self.clock.run_for(1)
        self.assertEqual(self.names(), ["soon", "later"])

    def test_time_machine_turns_the_protection_off(self):
        with travel("2030-01-01"):
            self.fast_worker()
            self.clock.run_for(1)
        self.assertEqual(self.names(), ["soon", "later"])
