"""``on_give_up`` and ``shutdown_timeout``, on a simulated clock."""

from typing import NamedTuple

from twisted.logger import formatEvent, globalLogPublisher

from tests.client.jobs.fleet import CRASH, HANG, SLEEP
from tests.client.jobs.timer_support import RetriesTestCase
from tests.selection import slow
from uring.client import GiveUp, Run
from uring.client.internal import limit_shutdown
from uring.client.jobs.timers.attempts.claim import Claim
from uring.core.recipes.jobs.give_up_calls import calls_keys
from uring.core.recipes.jobs.retry_and_crash_rules import GIVEN_UP, TIMED_OUT
from uring.core.recipes.jobs.timers import TimerKeys

CALLS = calls_keys("set")


class Call(NamedTuple):
    run: Run
    error: str
    at: float


class GiveUpTestCase(RetriesTestCase):
    def setUp(self):
        super().setUp()
        self.calls = []
        self.in_callback = lambda process: None

    def start(self, process, data_type=None, **options):
        async def callback(run, error):
            self.calls.append(Call(run, error, self.clock.seconds()))
            self.in_callback(process)
            await process.client._context.runtime.sleep(0.1)

        timers = process.client.timers("set", ttl=2, data_type=data_type)
        timers.start(self.job(process), on_give_up=callback, **options)
        return timers

    def called(self):
        return [each.run.timer for each in self.calls]


class ReasonTests(GiveUpTestCase):
    @slow
    def test_last_retry_calls_back_once_with_the_run(self):
        self.behaviour["a"] = OSError("no")
        self.start(self.process(), retries=2)
        self.set("a", after=0, data=[1], concurrency_key="tenant")
        self.set("fine", after=0)
        self.clock.run_for(60)
        [(run, error, _)] = self.calls
        last = self.runs("a")[-1]
        for name in ("name", "timer", "id", "due", "attempt", "data", "concurrency_key"):
            self.assertEqual(getattr(run, name), getattr(last, name))
        self.assertEqual((error, len(self.runs("a"))), ("OSError: no", 3))
        self.assertEqual(self.keys(CALLS.timer) + self.keys(CALLS.due), [])

    @slow
    def test_give_up_and_time_limit_call_back(self):
        self.behaviour = {"a": GiveUp("gone"), "b": SLEEP}
        self.start(self.process(), time_limit=1)
        self.set_many("ab", 0)
        self.clock.run_for(5)
        errors = [each.error for each in self.calls]
        self.assertEqual(errors, ["GiveUp: gone", f"{TIMED_OUT} of 1 s"])

    @slow
    def test_crashes_call_back_in_another_process(self):
        self.behaviour["a"] = CRASH
        self.set("a", after=0)
        self.supervise(lambda process: self.start(process, max_attempts=2), 1, 30)
        self.assertEqual([each.error for each in self.calls], [GIVEN_UP])

    @slow
    def test_data_that_does_not_fit_is_passed_as_json(self):
        self.start(self.process(), data_type=int)
        self.set("a", after=0, data={"n": 1})
        self.clock.run_for(5)
        self.assertEqual([each.run.data for each in self.calls], [{"n": 1}])
        self.assertEqual(len(self.flushLoggedErrors(ValueError)), 1)

    @slow
    def test_each_run_of_a_recurring_timer_calls_back_while_the_timer_continues(self):
        def fail(process):
            if self.clock.seconds() < 35:
                raise OSError

        self.behaviour["a"] = OSError()
        self.in_callback = fail
        self.start(self.process())
        self.set("a", every=10)
        self.clock.run_for(32)
        self.behaviour.clear()
        self.clock.run_for(67)
        self.assertEqual(self.dues("a"), list(range(10, 100, 10)))
        succeeded = [each.run.due.timestamp() for each in self.calls if each.at >= 35]
        self.assertEqual(sorted(succeeded), [10, 20, 30])

    def test_worker_without_the_callback_stores_no_call(self):
        self.behaviour["a"] = OSError()
        self.worker()
        self.set("a", after=0)
        self.clock.run_for(1)
        self.start(self.process())
        self.clock.run_for(5)
        self.assertEqual(self.calls, [])

    def test_callback_with_other_arguments_is_refused(self):
        self.assertRaises(TypeError, self.timers.start, print, on_give_up=lambda run: None)


class DeliveryTests(GiveUpTestCase):
    @slow
    def test_call_survives_its_process_and_never_runs_the_job_again(self):
        self.behaviour["a"] = OSError()
        self.in_callback = lambda process: len(self.calls) < 3 and process.kill()
        self.set("a", after=0)
        self.supervise(lambda process: self.start(process, max_attempts=1), 1, 30)
        self.assertEqual((self.called(), len(self.starts)), (["a"] * 3, 1))

    @slow
    def test_failing_callback_is_retried_with_backoff_and_reported(self):
        def fail(process):
            raise OSError("no mail")

        self.behaviour["a"] = OSError()
        self.in_callback = fail
        process = self.process()
        self.start(process)
        self.set("a", after=0)
        [problem] = self.problems_after(10, process)
        self.assertIn("'a': OSError: no mail", problem)
        [notice] = process.client.health().notices
        self.assertRegex(notice, "^the on_give_up callback of the timers 'set' is failing")
        self.assertEqual([round(each.at) for each in self.calls], [0, 1, 3, 7])
        self.done(self.timers.cancel("a"))  # the call has begun, so it stays
        self.in_callback = lambda process: None
        self.assertEqual((self.problems_after(30, process), len(self.calls)), ([], 5))

    @slow
    def test_callback_that_gives_up_leaves_nothing_behind(self):
        def give_up(process):
            raise GiveUp

        self.behaviour["a"] = OSError()
        self.in_callback = give_up
        self.start(self.process())
        self.set("a", after=0)
        self.clock.run_for(10)
        self.assertEqual((self.called(), self.keys(CALLS.timer)), (["a"], []))

    def test_callback_takes_no_grant(self):
        process = self.process()
        self.behaviour["a"] = OSError()
        self.start(process, rate_limit=process.client.rate_limit("hourly", 1, 3600))
        self.set("a", after=0)
        self.clock.run_for(5)
        self.assertEqual(self.called(), ["a"])


class WithdrawalTests(GiveUpTestCase):
    def give_up_without_call(self, names, **arguments):
        """Let the runs be given up while their worker is stopping, and so starts no call."""
        process = self.process()

        async def job(run):
            await process.client._context.runtime.sleep(2)
            raise OSError

        timers = process.client.timers("set", ttl=2)
        timers.start(job, on_give_up=lambda run, error: self.fail("called"))
        for name in names:
            self.set(name, **arguments)
            self.done(self.timers.trigger(name))
        self.clock.run_for(1)
        timers.stop()
        self.clock.run_for(3)

    @slow
    def test_call_stays_withdrawn_if_a_worker_dies_after_its_first_claim(self):
        self.give_up_without_call(["a"], after=0)
        self.done(self.timers.cancel("a"))
        process = self.process()
        death = self.patch(Claim, "_start", lambda *_: process.kill())
        self.start(process)
        self.clock.run_for(1)
        death.restore()
        self.start(self.process())
        self.clock.run_for(10)
        self.assertEqual((self.called(), self.keys(CALLS.timer)), ([], []))

    @slow
    def test_retry_replacement_and_cancellation_withdraw_a_call(self):
        for arguments in ({"after": 0}, {"every": 3600}):
            self.calls.clear()
            self.give_up_without_call(["retried", "replaced", "cancelled", "kept"], **arguments)
            self.done(self.timers.retry("retried"))
            self.set("replaced", after=3600)
            self.done(self.timers.cancel("cancelled"))
            plain = self.worker()
            self.clock.run_for(1)
            timers = self.start(self.process())
            self.clock.run_for(3)
            self.assertEqual((self.called(), self.keys(CALLS.timer)), (["kept"], []))
            timers.stop()
            plain.kill()
            self.clock.run_for(5)

    def test_unreadable_timer_keeps_its_call(self):
        self.give_up_without_call(["a"], after=0)
        self.put(TimerKeys("set").timer + "a", "written by a later release")
        self.start(self.process())
        self.clock.run_for(3)
        self.assertEqual(self.called(), ["a"])

    def test_run_that_is_given_up_again_calls_back_again(self):
        self.behaviour["a"] = OSError()
        self.start(self.process())
        self.set("a", after=0)
        self.clock.run_for(1)
        self.done(self.timers.retry("a"))
        self.clock.run_for(1)
        self.assertEqual((self.called(), len({it.run.id for it in self.calls})), (["a", "a"], 1))

    @slow
    def test_only_the_second_give_up_calls_back_if_the_first_call_has_not_begun(self):
        self.give_up_without_call(["a"], after=0)
        self.done(self.timers.retry("a"))
        self.give_up_without_call([])
        self.start(self.process())
        self.clock.run_for(3)
        self.assertEqual([each.run.attempt for each in self.calls], [2])


class ShutdownTests(GiveUpTestCase):
    def stop_during_jobs(self, behaviour, **options):
        """Stop a worker at 101 s, and return the times at which its two ``run()`` calls return."""
        self.behaviour = {"job": behaviour, "timer": behaviour}
        process = self.process()
        runtime = process.client._context.runtime
        schedule = process.client.schedule("job", every=100, ttl=2, **options)
        timers = process.client.timers("set", ttl=2)
        returns = []

        async def run(serving):
            await serving
            returns.append(self.clock.seconds())

        runtime.spawn(run(schedule.run(self.job(process))))
        runtime.spawn(run(timers.run(self.job(process), **options)))
        self.set("timer", every=100)
        self.clock.run_for(101)
        schedule.stop()
        timers.stop()
        return returns

    def take_over(self):
        process = self.process()
        options = {"max_attempts": 1}
        process.client.schedule("job", every=100, ttl=2, **options).start(self.job(process))
        self.start(process, **options)

    @slow
    def test_job_that_ignores_its_interruption_is_handed_over(self):
        returns = self.stop_during_jobs(HANG, shutdown_timeout=2, max_attempts=1)
        self.take_over()
        self.clock.run_for(2.9)
        self.assertEqual([round(each, 1) for each in returns], [103.5, 103.5])
        self.assertEqual(([it.run.attempt for it in self.starts], self.calls), ([1, 1, 2, 2], []))
        self.behaviour.clear()
        self.clock.run_for(1)

    @slow
    def test_stuck_job_is_handed_over_before_its_process_is_killed(self):
        self.behaviour["a"] = HANG
        process = self.process()
        timers = self.start(process, shutdown_timeout=2, max_attempts=1, on_stuck="kill")
        self.set("a", after=0)
        self.clock.run_for(1)
        timers.stop()
        self.clock.run_for(4)
        self.assertTrue(process.is_dead)
        self.behaviour.clear()
        # Without the handover, the attempt would count as a crash, and the run would be given up.
        self.start(self.process(), max_attempts=1)
        self.clock.run_for(10)
        self.assertEqual(([it.run.attempt for it in self.starts], self.calls), ([1, 2], []))

    @slow
    def test_shorter_of_two_timeouts_applies(self):
        for name, first, second in ("a", 2, 50), ("b", 50, 2):
            self.behaviour = {name: SLEEP}
            timers = self.start(self.process(), shutdown_timeout=first)
            limit_shutdown(timers, second)
            self.set(name, after=0)
            self.clock.run_for(1)
            [run] = self.runs(name)
            timers.stop()
            self.clock.run_for(1.9)
            self.assertTrue(run.is_held)
            self.clock.run_for(0.2)
            self.assertFalse(run.is_held)

    @slow
    def test_job_can_finish_before_the_timeout(self):
        returns = self.stop_during_jobs(SLEEP, shutdown_timeout=2000)
        self.clock.run_for(1100)
        self.assertEqual([round(each) for each in returns], [1100, 1100])

    @slow
    def test_run_returns_although_the_cluster_is_unreachable(self):
        returns = self.stop_during_jobs(SLEEP, shutdown_timeout=0.5)
        self.cluster.leave()
        self.clock.run_for(2.1)
        self.assertEqual(len(returns), 2)

    @slow
    def test_worker_without_a_timeout_logs_what_it_waits_for(self):
        events = []
        globalLogPublisher.addObserver(events.append)
        self.addCleanup(globalLogPublisher.removeObserver, events.append)
        returns = self.stop_during_jobs(SLEEP)
        self.clock.run_for(15)
        waits = [each for each in map(formatEvent, events) if "waits for the run of" in each]
        self.assertEqual((returns, len(waits)), ([], 4))
        self.assertIn("the timer 'timer' of 'set'", "".join(waits))
        self.assertIn("it has no time limit", waits[0])

    def test_invalid_timeout_is_refused(self):
        for value in (-1, "2", True):
            with self.assertRaisesRegex((ValueError, TypeError), "shutdown_timeout"):
                self.timers.start(print, shutdown_timeout=value)
