"""Jobs that crash, hang or end in unusual ways, on a simulated clock."""

import gc
import weakref

from twisted.internet.defer import CancelledError, Deferred

from tests.client.jobs.fleet import CRASH, HANG, SLEEP, FleetTestCase, Unusual
from tests.selection import slow
from uring.client.jobs.job import STUCK_MAX
from uring.client.jobs.schedules import runner
from uring.client.jobs.schedules.claim_order import STAND_INS_MAX
from uring.client.jobs.schedules.writer import Writer
from uring.core.recipes.jobs.due_times import Timetable
from uring.core.recipes.jobs.retry_and_crash_rules import GIVEN_UP, INTERRUPTED, TIMED_OUT
from uring.core.recipes.jobs.schedules.keys import CRASHES, RUN, STATE, WORKER
from uring.core.recipes.jobs.schedules.state import Attempt, State, encode
from uring.errors import Forbidden, Unavailable


class CrashTests(FleetTestCase):
    def setUp(self):
        super().setUp()
        self.behaviour["bad"] = CRASH

    def schedules(self, **options):
        """Return what starts a schedule for each name in a process."""

        def start(process):
            for name, each in options.items():
                job = self.job(process, each.get("seconds", 0))
                given = {key: value for key, value in each.items() if key != "seconds"}
                process.client.schedule(name, **given).start(job)

        return start

    @slow
    def test_crashing_job_backs_off_until_it_succeeds(self):
        """The pauses grow, other schedules lose no time, and a success ends the pauses."""
        start = self.schedules(bad={"every": 1}, good={"every": 1, "missed": "all"})
        self.assertEqual(self.supervise(start, 3, 60.5), 6)
        self.assertEqual(self.attempts("bad"), [(1, 1), (2, 1), (3, 4), (4, 10), (5, 22), (6, 46)])
        self.assertEqual(sorted(set(self.dues("good"))), list(range(1, 61)))
        self.assertEqual([each.error for each in self.history("bad")], [INTERRUPTED] * 6)
        self.behaviour.clear()
        self.clock.run_for(40)
        self.assertEqual((self.dues("bad")[-2:], self.keys(CRASHES)), ([99, 100], []))

    @slow
    def test_backoff_continues_after_the_last_attempt(self):
        """The pauses continue with the next runs."""
        self.supervise(self.schedules(bad={"every": 1, "max_attempts": 1}), 2, 15)
        self.assertEqual(self.attempts("bad"), [(1, 1), (1, 2), (1, 5), (1, 11)])
        self.assertEqual([each.error for each in self.history("bad")], [GIVEN_UP] * 4)

    @slow
    def test_crashes_of_another_job(self):
        """A job that is always in the same process is not given up, and the cause is."""
        good = {"every": 1, "seconds": 2, "max_attempts": 1, "missed": "all"}
        self.supervise(self.schedules(bad={"every": 1, "max_attempts": 1}, good=good), 1, 30)
        errors = {name: {each.error for each in self.history(name)} for name in ("bad", "good")}
        self.assertEqual(errors, {"bad": {INTERRUPTED, GIVEN_UP}, "good": {INTERRUPTED, None}})

    @slow
    def test_timer_among_others(self):
        def start(process):
            process.client.timers("set").start(self.job(process, 1), max_attempts=2)

        timers = self.admin.client.timers("set")
        for name in ("bad", *"abcdefghijk"):
            self.done(timers.set(name, after=1))
        self.assertLess(self.supervise(start, 1, 40), 5)
        found = [(each.name, each.failed, each.error) for each in self.done(timers.list())]
        self.assertEqual(found, [("bad", True, GIVEN_UP)])

    @slow
    def test_many_at_once(self):
        """Not every process writes for every schedule of one that has died."""
        start = self.schedules(**{f"job-{it}": {"every": 5, "seconds": 3} for it in range(150)})
        self.supervise(start, 3, 6)
        writes, write = [], Writer.write
        self.patch(Writer, "write", lambda *args: writes.append(args[1]) or write(*args))
        before = len(self.starts)
        self.processes[0].kill()
        self.clock.run_for(0.5)
        repeated = len(self.starts) - before
        self.assertGreater(repeated, 30)
        self.assertLessEqual(len(writes), 2 * (repeated + STAND_INS_MAX))

    def test_cancellations_are_no_crashes(self):
        self.behaviour["bad"] = SLEEP
        for _ in range(5):
            process = self.process()
            schedule = process.client.schedule("bad", every=1, max_attempts=1)
            running = Deferred.fromCoroutine(schedule.run(self.job(process)))
            self.clock.run_for(1.2)
            running.cancel()
            self.clock.run_for(0.3)
            self.failureResultOf(running, CancelledError)
        self.assertEqual([each.run.attempt for each in self.starts], [1, 2, 3, 4, 5])


class HangingTests(FleetTestCase):
    def start(self, process, **options):
        process.client.schedule("job", every=1, time_limit=2, **options).start(self.job(process))

    def test_job_is_cancelled_and_retried_at_its_time_limit(self):
        self.behaviour["job"] = SLEEP
        self.start(self.process(), retries=1)
        self.clock.run_for(3.5)
        self.assertEqual(self.history("job")[0].error, f"{TIMED_OUT} of 2 s")
        self.clock.run_for(1)
        self.assertEqual(self.attempts("job"), [(1, 1), (2, 4)])

    def test_other_process_continues(self):
        self.behaviour["job"] = HANG
        self.supervise(self.start, 2, 6)
        first, second = self.starts
        self.assertIsNot(first.process, second.process)
        self.assertEqual([first.run.is_held, second.run.is_held], [False, False])

    @slow
    def test_only_process_continues(self):
        """It leaves a limited number of calls behind, and goes on when they end."""
        self.behaviour["job"] = HANG
        self.supervise(self.start, 1, 40)
        self.assertEqual(len(self.starts), STUCK_MAX)
        self.behaviour.clear()
        self.clock.run_for(2.5)
        self.assertEqual(self.dues("job")[-1], 42)

    def test_stop_does_not_wait_for_it(self):
        self.behaviour["job"] = HANG
        self.start(process := self.process())
        waiting = Deferred.fromCoroutine(process.client.run_schedules())
        self.clock.run_for(1.5)
        waiting.cancel()
        self.clock.run_for(2.5)
        self.failureResultOf(waiting, CancelledError)

    @slow
    def test_stuck_job_kills_its_process_if_asked(self):
        self.behaviour["job"] = HANG
        self.assertEqual(self.supervise(lambda it: self.start(it, on_stuck="kill"), 3, 15), 3)
        self.assertEqual({each.error for each in self.history("job")}, {f"{TIMED_OUT} of 2 s"})


class EndingTests(FleetTestCase):
    def test_schedule_continues_after_any_exception(self):
        """In the background, the schedule also goes on after SystemExit."""
        errors = {"a": Unusual(), "b": SystemExit(0), "c": CancelledError(), "d": SystemExit(3)}
        self.behaviour, process = errors, self.process()
        for name in errors:
            process.client.schedule(name, every=1).start(self.job(process))
        self.clock.run_for(2.5)
        found = [[each.error for each in self.history(name)] for name in errors]
        expected = ["Unusual", None, "CancelledError", "SystemExit: 3"]
        self.assertEqual(found, [[each] * 2 for each in expected])

    def test_exit_lets_the_other_jobs_finish(self):
        """run_schedules() lets the other jobs end, also those that were started after it."""
        self.behaviour["exits"], process = SystemExit(3), self.process()
        process.client.schedule("exits", every=2).start(self.job(process))
        waiting = Deferred.fromCoroutine(process.client.run_schedules())
        process.client.schedule("long", every=1).start(self.job(process, 3))
        self.clock.run_for(3.5)
        self.assertNoResult(waiting)
        self.clock.run_for(1)
        self.assertEqual(self.failureResultOf(waiting, SystemExit).value.code, 3)
        self.assertEqual([each.error for each in self.history("long")], [None])

    def test_stopped_schedules_are_freed(self):
        """run_schedules() does not keep them while it waits for an older one."""
        process = self.process()
        process.client.schedule("lasting", "@yearly").start(self.job(process))
        waiting = Deferred.fromCoroutine(process.client.run_schedules())
        schedule = process.client.schedule("brief", "@yearly")
        schedule.start(self.job(process))
        self.clock.run_for(1)
        schedule.stop()
        self.clock.run_for(1)
        schedule = weakref.ref(schedule)
        gc.collect()
        self.assertIsNone(schedule())
        self.assertNoResult(waiting)

    def test_cancelled_during_an_outage(self):
        """The run does not stay under the lease that another schedule renews."""
        self.behaviour["job"], process = SLEEP, self.process()
        process.client.schedule("other", "@yearly").start(self.job(process))
        running = Deferred.fromCoroutine(
            process.client.schedule("job", every=1).run(self.job(process))
        )
        self.clock.run_for(1.5)
        process.cut_off(4)
        running.cancel()
        other = self.process()
        other.client.schedule("job", every=1).start(self.job(other))
        self.clock.run_for(8)
        self.failureResultOf(running, CancelledError)
        self.assertEqual([each.process for each in self.starts], [process, other])

    def test_cancelled_worker_task_tells_its_job_to_stop_and_waits_for_it(self):
        """asyncio cancels the task directly when its loop ends."""
        runs, cleanup = [], Deferred()

        async def job(run):
            runs.append(run)
            try:
                await Deferred()
            finally:
                await cleanup

        schedule = self.process().client.schedule("job", every=1)
        running = Deferred.fromCoroutine(schedule.run(job))
        self.clock.run_for(1.5)
        schedule._serving.cancel()
        self.clock.run_for(1)
        self.assertFalse(runs[0].is_held)
        self.assertIn("its process is stopping", str(runs[0]._loss))
        self.assertNoResult(running)
        self.assertEqual(self.keys(RUN), [RUN + "job"])
        cleanup.callback(None)
        self.clock.run_for(1)
        self.failureResultOf(running, CancelledError)
        self.assertEqual(self.keys(RUN), [])

    def test_triggered_at_a_due_time(self):
        process = self.process()
        process.client.schedule("job", every=1).start(self.job(process))
        self.clock.run_for(0.5)
        state = State.decode(self.done(self.admin.client.get(STATE + "job")))
        self.put(STATE + "job", encode(state.trigger(1000)))
        self.clock.run_for(1)
        self.assertEqual(len({each.run.id for each in self.starts}), 2)


class FailingWriteTests(FleetTestCase):
    """A process cannot write the keys of its schedule, while another schedule renews its lease."""

    TTL = 2

    def setUp(self):
        super().setUp()
        self.first, self.error = self.process(), None
        write = Writer.write

        async def failing_write(writer, *args):
            if self.error and writer._runtime is self.first.client._context.runtime:
                raise self.error
            return await write(writer, *args)

        self.patch(Writer, "write", failing_write)
        self.first.client.schedule("other", "@yearly", ttl=self.TTL).start(self.job(self.first))
        self.schedule = self.first.client.schedule("job", every=10, ttl=self.TTL)
        self.clock.run_for(1)

    def run_schedule(self):
        return Deferred.fromCoroutine(self.schedule.run(self.job(self.first, 1)))

    def fail_during_a_run(self, error):
        """Start a second process, and fail the writes of the first from the middle of its run."""
        running = self.run_schedule()
        self.clock.run_for(9.5)
        self.second, self.error = self.process(), error
        self.second.client.schedule("job", every=10).start(self.job(self.second))
        return running

    def assertTakenOver(self):
        found = [(each.process, each.run.attempt) for each in self.starts]
        self.assertEqual(found, [(self.first, 1), (self.second, 2)])

    def test_stopping_process_gives_up_a_run_that_it_cannot_record_for_a_ttl(self):
        running = self.fail_during_a_run(Unavailable("no leader"))
        self.schedule.stop()
        self.clock.run_for(self.TTL)
        self.assertNoResult(running)
        self.assertEqual(len(self.starts), 1)
        self.clock.run_for(self.TTL)
        self.successResultOf(running)
        self.assertTakenOver()

    @slow
    def test_cancelled_process_gives_up_a_run_that_it_cannot_hand_over(self):
        running = self.fail_during_a_run(Unavailable("no leader"))
        running.cancel()
        self.clock.run_for(2 * self.TTL)
        self.failureResultOf(running, CancelledError)
        self.assertTakenOver()

    def test_process_that_is_not_stopping_keeps_its_run_until_it_is_recorded(self):
        self.fail_during_a_run(Unavailable("no leader"))
        self.clock.run_for(3 * self.TTL)
        self.error = None
        self.clock.run_for(1)
        self.assertEqual((len(self.starts), [it.error for it in self.history("job")]), (1, [None]))

    def test_run_that_cannot_be_recorded_after_a_permanent_error_is_given_up(self):
        running = self.fail_during_a_run(Forbidden("read-only token"))
        self.clock.run_for(2 * self.TTL)
        self.failureResultOf(running, Forbidden)
        self.assertTakenOver()

    def test_claim_is_not_retried_with_a_lost_lease(self):
        """The cluster would refuse such a claim forever, so the schedule would never run again."""
        self.run_schedule()
        self.clock.run_for(1)
        self.error = Unavailable("no leader")
        self.clock.run_for(9)
        (worker,) = self.done(self.admin.client.page(WORKER)).items
        self.done(self.admin.client.revoke(worker.lease))
        self.clock.run_for(1)
        self.error = None
        self.clock.run_for(1)
        self.assertEqual(self.dues("job"), [10])

    def test_schedule_runs_after_a_transient_error_in_storing_its_state(self):
        self.error = Unavailable("no leader")
        running = self.run_schedule()
        self.clock.run_for(2)
        self.error = None
        self.clock.run_for(8)
        self.assertNoResult(running)
        self.assertEqual(self.dues("job"), [10])


class EarlyClaimTests(FleetTestCase):
    """Processes with many schedules, and those of 0.3, claim runs before their due time."""

    def setUp(self):
        super().setUp()
        self.patch(runner, "FEW_SCHEDULES", 1)

    def start(self, names="ab", ttl=10):
        process = self.process()
        process.schedules = [process.client.schedule(it, every=10, ttl=ttl) for it in names]
        for each in process.schedules:
            each.start(self.job(process))
        return process

    def claimed(self, **options):
        process = self.start(**options)
        self.clock.run_for(6.5)
        self.assertEqual(self.keys(RUN), [RUN + "a", RUN + "b"])
        return process

    def test_few_schedules_are_not_claimed_early(self):
        self.start("a")
        self.clock.run_for(9.9)
        self.assertEqual(self.keys(RUN), [])

    def test_no_node_is_needed(self):
        self.claimed()
        self.clock.run_for(3)
        self.cluster.leave()
        self.clock.run_for(0.6)
        self.assertEqual(self.attempts("a"), [(1, 10)])

    def test_stop_after_an_early_claim_is_no_crash(self):
        """No crash is left behind, also if the next process comes after the due time."""
        for each in self.claimed().schedules:
            each.stop()
        self.clock.run_for(0.5)
        self.assertEqual(self.keys(RUN), [])
        self.clock.run_for(5)
        self.start()
        self.clock.run_for(1)
        self.assertEqual(self.attempts("a"), [(1, 12)])

    def test_kill_after_an_early_claim_is_no_crash(self):
        self.claimed().kill()
        self.start()
        self.clock.run_for(4)
        self.assertEqual((self.attempts("a"), self.keys(CRASHES)), ([(1, 10)], []))

    def test_pause_cancels_an_early_claim(self):
        self.claimed()
        self.done(self.admin.client.schedule("a").pause())
        self.clock.run_for(5.5)
        self.done(self.admin.client.schedule("a").resume())
        self.clock.run_for(9)
        self.assertEqual(self.attempts("a"), [(1, 20)])
        self.assertEqual(self.attempts("b"), [(1, 10), (1, 20)])

    def test_lease_has_ended(self):
        """A process that continues after the end of its lease calls no job for its old claims."""
        self.claimed(ttl=2).pause(6)
        other = self.start()
        self.clock.run_for(8)
        self.assertEqual([each.process for each in self.starts], [other, other])

    def follow(self, current, **fields):
        state = State(Timetable(None, 10_000, "UTC"), 20_000, current=current, count=1, **fields)
        self.put(STATE + "job", encode(state))
        process = self.process(skew=-0.5)
        process.client.schedule("job", every=10, retries=1).start(self.job(process))
        self.clock.run_for(15)
        return [(each.run.attempt, each.at // 1) for each in self.starts]

    def test_process_has_ended(self):
        self.assertEqual(self.follow(Attempt(10_000, 1, "old", 10_000), is_early=True), [(1, 10)])

    def test_retry_with_a_clock_behind(self):
        self.clock.run_for(10.1)
        failed = Attempt(10_000, 1, "old", 10_000, 10_010, "OSError")
        self.assertEqual(self.follow(failed, is_early=True, failures=1)[0], (2, 11))
