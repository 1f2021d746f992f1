"""Rate limits that several processes share, on a simulated clock."""

import contextlib
import pickle
from collections import Counter
from random import Random

from twisted.internet.defer import Deferred

from tests.client.rate_limits.base import RateLimitTestCase
from tests.selection import slow
from uring.client import RateLimited
from uring.core.recipes import rate_limits
from uring.core.recipes.rate_limits import PREFIX, State


class RateLimitTests(RateLimitTestCase):
    def test_waiters_of_all_processes_get_the_burst_and_then_the_rate(self):
        for limit in [self.limit(rate=2, burst=3) for _ in range(3)] * 2:
            self.ask(limit)
        self.clock.run_for(5)
        self.assertEqual(self.rounded(), [0, 0, 0, 0.5, 1, 1.5])

    @slow
    def test_round_trips_longer_than_the_interval_do_not_lower_the_rate(self):
        async def call(limit, wait):
            while self.clock.seconds() < end:
                with contextlib.suppress(RateLimited):
                    await limit.acquire(wait=wait)
                    self.grants.append(self.clock.seconds())

        random = Random(1)
        for burst, wait in ((1, None), (10, 0)):
            self.grants, end = [], self.clock.seconds() + 2
            for _ in range(8):
                limit = self.limit(
                    rate=100, burst=burst, delay=lambda: random.uniform(0.015, 0.025)
                )
                Deferred.fromCoroutine(call(limit, wait))
            self.clock.run_for(3)
            in_last_second = [each for each in self.grants if end - 1 < each <= end]
            self.assertApproximates(len(in_last_second), 100, 3)

    def test_limit_holds_when_the_version_of_its_key_stops_counting(self):
        self.patch(rate_limits, "VERSION_MAX", 3)
        for limit in [self.limit() for _ in range(3)] * 2:
            self.ask(limit)
        self.clock.run_for(6)
        self.assertEqual(self.rounded(), [0, 1, 2, 3, 4, 5])
        self.assertEqual(State.decode(self.done(self.admin.client.get(PREFIX + "api"))).interval, 0)

    def test_refused_call_reserves_nothing(self):
        limit = self.limit(burst=3)
        self.done(limit.acquire(3))
        for _ in range(3):
            refusal = self.assertRaises(RateLimited, self.done, limit.acquire(2, wait=1))
        self.assertAlmostEqual(pickle.loads(pickle.dumps(refusal)).retry_after, 2, places=1)
        self.ask(limit, wait=1)
        self.clock.run_for(2)
        self.assertEqual(self.rounded(), [1])

    def test_pause_also_stops_those_that_are_waiting(self):
        limit = self.limit()
        self.ask(limit), self.ask(limit)
        impatient = self.ask(limit, wait=5)
        self.clock.run_for(0.5)
        self.done(self.limit().pause(10))
        self.clock.run_for(15)
        self.assertEqual(self.rounded(), [0, 10.5])
        self.failureResultOf(impatient, RateLimited)

    def test_waiters_do_not_return_together_after_an_outage(self):
        process = self.process()
        for _ in range(4):
            self.ask(process.client.rate_limit("api", 1))
        self.clock.run_for(0.5)
        process.pause(5)
        self.clock.run_for(10)
        self.assertEqual(self.rounded(), [0, 5.5, 6.5, 7.5])

    def test_keys_disappear_only_when_their_limits_are_idle(self):
        client = self.process().client
        for tenant in range(20):
            self.done(client.rate_limit(f"tenant/{tenant}", 10).acquire())
        self.done(client.rate_limit("hourly", 1, 3600).acquire())
        self.assertEqual(self.cluster.asked.count("Grant"), 2)
        self.clock.run_for(20)
        self.assertEqual(self.keys(PREFIX), [PREFIX + "hourly"])

    def test_wrong_clocks_neither_block_nor_exceed_the_limit(self):
        for skew in (86400, 0, -86400, 0):
            self.ask(self.limit(skew=skew))
            self.clock.run_for(0.1)
        self.clock.run_for(5)
        self.assertEqual(self.rounded(), [0, 1, 2, 3])

    def test_pause_while_the_clocks_are_compared_does_not_exceed_the_limit(self):
        paused = self.process()
        self.ask(paused.client.rate_limit("api", 1))
        paused.pause(4)
        self.clock.run_for(3.9)
        other = self.limit()
        self.ask(other)
        self.clock.run_for(0.3)
        self.ask(other)
        self.clock.run_for(10)
        self.assertEqual(self.rounded(), [3.9, 4.9, 5.9])

    def test_state_from_the_future_is_shifted_without_the_time_of_the_cluster(self):
        self.cluster.skews = []
        self.done(self.limit(skew=86400).acquire())
        self.ask(self.limit())
        self.clock.run_for(5)
        self.assertEqual(self.rounded(), [1])

    def test_invalid_arguments_are_refused(self):
        rate_limit = self.admin.client.rate_limit
        for arguments in (("", 1), ("a", 0), ("a", "1"), ("a", float("nan")), ("a", 1, 0)):
            self.assertRaises((ValueError, TypeError), rate_limit, *arguments)
        self.assertRaises(ValueError, self.done, rate_limit("a", 1, burst=2).acquire(3))
        self.assertRaises(ValueError, rate_limit, "a", 1e-320)

    def test_refusal_that_a_worker_could_not_snooze_cannot_be_created(self):
        for arguments in (("a", "30"), ("a", float("nan")), ("a", float("inf")), (None, 1)):
            self.assertRaises((ValueError, TypeError), RateLimited, *arguments)


class RateLimitedJobTests(RateLimitTestCase):
    @slow
    def test_refused_timers_come_back_at_the_rate_of_the_limit(self):
        calls = Counter()

        def start(process):
            async def job(run):
                calls[run.attempt] += 1
                await process.client.rate_limit("api", 10, burst=10).acquire(wait=0)

            process.client.timers("set").start(job)

        self.set_many(map(str, range(200)), 1)
        start(self.process()), start(self.process())
        self.clock.run_for(23)
        self.assertEqual((self.stored(), list(calls)), ([], [1]))
        self.assertLess(calls[1], 2.2 * 200)
