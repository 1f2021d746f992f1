"""Callers that leave, are late or compete while they wait for a rate limit."""

from collections import Counter
from itertools import pairwise

from twisted.internet.defer import CancelledError

from tests.client.rate_limits.base import RateLimitTestCase, abandon
from tests.selection import slow
from uring.client import RateLimited
from uring.errors import UringError


class LeavingTests(RateLimitTestCase):
    def test_killed_process_wastes_at_most_one_slot(self):
        process = self.process()
        for _ in range(100):
            self.ask(process.client.rate_limit("api", 1))
        self.clock.run_for(1.9)
        process.kill()
        self.ask(self.limit())
        self.clock.run_for(3)
        self.assertEqual(self.rounded(), [0, 1, 3])

    def test_cancelled_caller_leaves_its_slot_to_another_process(self):
        limit = self.limit(rate=0.1)
        self.ask(limit)
        cancelled = self.ask(limit)
        self.clock.run_for(9.9)
        abandon(cancelled)
        self.clock.run_for(0.05)
        self.ask(self.limit(rate=0.1))
        self.clock.run_for(1)
        self.assertEqual(self.rounded(), [0, 10])

    def test_caller_that_is_cancelled_during_its_write_is_refunded(self):
        slowly = self.limit(rate=1 / 3600, burst=3, delay=lambda: 0.05)
        self.done(slowly.acquire())
        cancelled = self.ask(slowly)
        self.clock.run_for(0.01)
        other = self.limit(rate=1 / 3600, burst=3)
        self.done(other.acquire())
        abandon(cancelled)
        self.clock.run_for(1)
        self.done(other.acquire(wait=0))
        self.assertRaises(RateLimited, self.done, other.acquire(wait=0))

    def test_callers_that_are_cancelled_together_do_not_use_up_the_burst(self):
        limit = self.limit(rate=10, burst=50, delay=lambda: 0.1)
        self.done(limit.acquire())
        callers = [self.ask(limit) for _ in range(49)]
        self.clock.run_for(0.15)
        for each in callers:
            abandon(each)
        self.clock.run_for(0.5)
        self.done(limit.acquire(50, wait=0))

    def test_closing_client_sends_its_refunds(self):
        client = self.process(delay=lambda: 0.05).client
        limit = client.rate_limit("api", 1, 3600, burst=4)
        self.done(limit.acquire(3))
        cancelled = self.ask(limit)
        self.clock.run_for(0.01)
        abandon(cancelled)
        self.done(client.close())
        self.processes[0].kill()
        self.done(self.limit(rate=1 / 3600, burst=4).acquire(wait=0))

    def test_closing_client_cancels_its_waiting_callers(self):
        client = self.process().client
        limit = client.rate_limit("api", 0.1)
        self.done(limit.acquire())
        callers = [self.ask(limit) for _ in range(3)]
        self.clock.run_for(9.9)
        self.done(client.close())
        for each in callers:
            self.failureResultOf(each, CancelledError)
        self.done(self.limit(rate=0.1).acquire(wait=1))

    @slow
    def test_callers_that_time_out_do_not_lower_the_rate(self):
        limit = self.limit(rate=10)
        for timeout in (1, 0.15):
            for _ in range(80):
                self.clock.callLater(timeout, abandon, self.ask(limit))
                self.clock.run_for(0.05)
            end = self.clock.seconds()
            self.assertApproximates(sum(each > end - 2 for each in self.grants), 20, 1)
            self.clock.run_for(2)

    @slow
    def test_caller_that_a_pause_refuses_is_refunded(self):
        limit = self.limit(rate=0.01)
        self.ask(limit)
        refused = self.ask(limit, wait=101)
        self.clock.run_for(99.9)
        self.done(self.limit().pause(5))
        self.clock.run_for(1)
        self.failureResultOf(refused, RateLimited)
        self.ask(limit)
        self.clock.run_for(5)
        self.assertEqual(self.rounded(), [0, 104.9])

    @slow
    def test_outage_fails_only_the_callers_whose_turn_has_come(self):
        limit = self.limit(rate=0.01)
        _, second, _ = [self.ask(limit) for _ in range(3)]
        self.clock.run_for(1)
        self.processes[0].cut_off(150)
        self.clock.run_for(200)
        self.failureResultOf(second, UringError)
        self.assertEqual(len(self.grants), 2)


class LatenessTests(RateLimitTestCase):
    def test_slow_write_is_granted_and_counted_from_its_return(self):
        limit = self.limit(rate=0.1)
        self.done(self.processes[0].client.rate_limit("other", 0.1).acquire())
        self.ask(limit, wait=0)
        self.processes[0].pause(2)
        self.clock.run_for(3)
        self.ask(self.limit(rate=0.1))
        self.clock.run_for(20)
        self.assertEqual(self.rounded(), [2, 12])

    def test_stall_does_not_cost_a_crowd_of_callers_their_burst(self):
        for stall_after in (0.03, 0.05, 0.07, 0.09, 0.11, 0.13):
            self.grants.clear()
            process = self.process(delay=lambda: 0.02)
            limit = process.client.rate_limit(f"api/{stall_after}", 2, burst=50)
            for _ in range(50):
                self.ask(limit, wait=0).addErrback(lambda failure: failure.trap(RateLimited))
            self.clock.run_for(stall_after)
            process.pause(1)
            self.clock.run_for(2)
            self.assertEqual(len(self.grants), 50, stall_after)

    @slow
    def test_repeated_stalls_do_not_release_the_waiters_together(self):
        for limit in [self.limit(rate=10) for _ in range(8)] * 5:
            self.ask(limit)
        for _ in range(3):
            self.clock.run_for(0.8)
            for process in self.processes:
                process.pause(5)
            self.clock.run_for(5)
        self.clock.run_for(5)
        self.assertEqual(len(self.grants), 40)
        self.assertLessEqual(self.most_within(1), 13)

    def test_short_stall_does_not_bunch_the_calls_of_a_process(self):
        limit = self.limit(rate=20)
        for _ in range(20):
            self.ask(limit)
        self.clock.run_for(0.21)
        self.processes[0].pause(0.2)
        self.clock.run_for(2)
        self.assertEqual(len(self.grants), 20)
        self.assertGreater(min(b - a for a, b in pairwise(self.grants)), 0.025)

    def test_process_whose_requests_are_always_slow_gets_its_calls(self):
        limit = self.limit(rate=10, delay=lambda: 0.8)
        for _ in range(3):
            self.ask(limit)
        self.clock.run_for(20)
        self.assertEqual(len(self.grants), 3)


class SharingTests(RateLimitTestCase):
    def test_refusal_is_immediate_and_counts_the_waiters_of_the_process(self):
        limit = self.limit()
        for _ in range(20):
            self.ask(limit)
        refusal = self.assertRaises(RateLimited, self.done, limit.acquire(wait=10))
        self.assertAlmostEqual(refusal.retry_after, 20, places=1)
        self.assertLess(self.clock.seconds(), 0.1)

    @slow
    def test_processes_take_turns_however_many_callers_they_have(self):
        counts = Counter()
        for name, callers in enumerate((20, 1, 1)):
            limit = self.limit(rate=0.5, delay=lambda name=name: 0.002 + name / 200)
            for _ in range(callers):
                self.keep_calling(limit, counts, name)
        self.clock.run_for(59)
        for name in range(3):
            self.assertApproximates(counts[name], 10, 1)

    def test_cheap_calls_do_not_starve_an_expensive_one(self):
        self.keep_calling(self.limit(burst=10), Counter(), "cheap")
        self.clock.run_for(1)
        self.ask(self.limit(burst=10), cost=10)
        self.clock.run_for(13)
        self.assertEqual(len(self.grants), 1)

    def test_raised_limit_does_not_wait_for_the_old_interval(self):
        self.done(self.limit(rate=1 / 3600).acquire())
        self.ask(self.limit(rate=1))
        self.clock.run_for(2)
        self.assertEqual(self.rounded(), [1.5])

    def start_jobs(self, process, rate, wait, attempts=None):
        async def job(run):
            if attempts is not None:
                attempts.append(run.timer)
            await process.client.rate_limit("api", rate).acquire(wait=wait)

        process.client.timers("set").start(job)

    @slow
    def test_postponed_jobs_and_waiting_callers_share_the_limit(self):
        for rate, wait, shares_process in ((5, 0, False), (5, 0, True), (0.1, 2, False)):
            counts = Counter()
            for _ in range(3):
                limit = self.limit(rate=rate)
                self.keep_calling(limit, counts, "loop")
                self.keep_calling(limit, counts, "loop")
            self.start_jobs(self.processes[-1] if shares_process else self.process(), rate, wait)
            self.clock.run_for(1)
            self.set_many("abcde", self.clock.seconds())
            self.clock.run_for(30 / rate)
            self.assertEqual(self.stored(), [], rate)
            self.assertGreater(counts["loop"], 15)
            for process in self.processes:
                process.kill()

    @slow
    def test_postponed_jobs_profit_from_a_raised_limit(self):
        self.set_many(map(str, range(60)), 0)
        self.start_jobs(self.process(), 1 / 3600, 2)
        self.clock.run_for(5)
        self.processes[0].kill()
        self.start_jobs(self.process(), 100, 2)
        self.clock.run_for(30)
        self.assertEqual(self.stored(), [])

    @slow
    def test_postponed_job_sleeps_through_a_pause(self):
        attempts = []
        self.done(self.limit().pause(100))
        self.set_many("a", 0)
        self.start_jobs(self.process(), 1, 0, attempts)
        self.clock.run_for(101)
        self.assertEqual((self.stored(), attempts), ([], ["a", "a"]))
