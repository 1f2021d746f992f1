"""With ``rate_limit=``, each attempt waits for a grant, without occupying its worker."""

from itertools import pairwise

from twisted.internet.defer import Deferred

from tests.client.jobs.test_concurrency_keys import KeyedTestCase
from tests.selection import slow
from uring.client.jobs.timers.grants import LOOKUPS_MAX
from uring.client.rate_limits.storage import Storage
from uring.errors import Forbidden

HANG = object()


class RateLimitedTimerTests(KeyedTestCase):
    def setUp(self):
        super().setUp()
        self.rates = {}
        self.lookups = 0
        self.hanging = []

    def limited_worker(self, seconds=0.0, is_shared=False, **options):
        process = self.process()

        def rate_limit(key):
            self.lookups += 1
            rate = self.rates.get(key)
            if isinstance(rate, BaseException):
                raise rate
            if rate is HANG:
                self.hanging.append(Deferred())
                return self.hanging[-1]
            return rate and process.client.rate_limit("crm" if is_shared else f"crm/{key}", rate)

        timers = process.client.timers("set", ttl=2)
        timers.start(self.job(process, seconds), rate_limit=rate_limit, **options)
        return process

    def times(self, key):
        return [each.at for each in self.starts if each.run.concurrency_key == key]

    def test_workers_start_timers_at_the_rate_with_one_attempt_each(self):
        self.set_many([str(number) for number in range(50)], 0)
        for _ in range(3):
            process = self.process()
            limit = process.client.rate_limit("crm", rate=10)
            process.client.timers("set", ttl=2).start(self.job(process), rate_limit=limit)
        self.clock.run_for(5.5)
        self.assertEqual([each.run.attempt for each in self.starts], [1] * 50)
        self.assertGreater(min(later - first for first, later in pairwise(self.times(None))), 0.07)

    @slow
    def test_keys_share_a_fast_limit_evenly_and_fully(self):
        for number in range(20):
            self.rates[f"k{number}"] = 100
            self.fill(f"k{number}", 40)
        for _ in range(3):
            self.limited_worker(0.02, is_shared=True, per_key=2)
        self.clock.run_for(4)
        counts = self.runs_by_key().values()
        self.assertTrue(370 <= sum(counts) <= 402, counts)
        self.assertLessEqual(max(counts) - min(counts), 6, counts)

    def test_waiting_occupies_no_place_and_writes_nothing(self):
        self.rates["slow"] = 0.01
        self.fill("slow", 5)
        self.limited_worker(concurrency=1)
        self.clock.run_for(1)
        revision = self.revision()
        self.clock.run_for(10)
        self.assertEqual(self.revision(), revision)
        self.fill("free", 5)
        self.set("plain", after=0)
        self.clock.run_for(0.5)
        self.assertEqual(self.runs_by_key(), {"slow": 1, "free": 5, None: 1})

    def test_raised_and_removed_limits_apply_to_waiting_timers(self):
        self.rates |= {"x": 0.001, None: 0.001}
        self.fill("x", 5)
        self.set_many("abcde", 0)
        self.limited_worker()
        self.clock.run_for(5)
        self.rates |= {"x": 100, None: None}
        self.clock.run_for(4)
        self.assertEqual(self.runs_by_key(), {"x": 5, None: 5})

    def test_limited_key_gets_its_turn_in_a_full_worker(self):
        self.rates["x"] = 0.2
        self.fill("x", 3)
        self.fill("busy", 100)
        self.limited_worker(0.9, concurrency=1)
        self.clock.run_for(20)
        self.assertEqual(len(self.times("x")), 3)

    def test_grant_is_not_spent_on_a_cancelled_timer(self):
        self.rates["x"] = 0.1
        self.fill("x", 2)
        self.limited_worker()
        self.clock.run_for(9)
        self.done(self.timers.cancel("x/0001"))
        self.clock.run_for(3)
        self.set("new", after=0, concurrency_key="x")
        self.clock.run_for(0.5)
        self.assertEqual(self.names(), ["x/0000", "new"])

    def test_idle_worker_stops_calling_the_function(self):
        self.rates["x"] = 1
        self.fill("x", 3)
        self.limited_worker()
        self.clock.run_for(10)
        lookups = self.lookups
        self.clock.run_for(30)
        self.assertEqual(self.lookups, lookups)

    def test_failing_function_delays_only_its_key_and_is_reported(self):
        self.rates["x"] = LookupError("no such tenant")
        self.fill("x", 1)
        self.fill("y", 1)
        worker = self.limited_worker(concurrency=1, max_attempts=1)
        self.clock.run_for(5)
        self.assertEqual(self.names(), ["y/0000"])
        self.assertIn("'x': LookupError: no such tenant", str(worker.client.health().problems))
        del self.rates["x"]
        self.clock.run_for(15)
        self.assertEqual([(it.name, it.run.attempt) for it in self.starts[1:]], [("x/0000", 1)])
        self.assertEqual(worker.client.health().problems, [])

    def test_unusable_limit_is_reported_while_other_limits_work(self):
        async def refuse_one(storage, name, *arguments):
            if name == "crm/x":
                raise Forbidden("the token may not write rate-limits/crm/x")
            return await update(storage, name, *arguments)

        update = Storage.update
        self.patch(Storage, "update", refuse_one)
        self.rates |= {"x": 1, "y": 1}
        self.fill("x", 1)
        self.fill("y", 30)
        worker = self.limited_worker()
        self.clock.run_for(10)
        self.assertIn("may not write rate-limits/crm/x", str(worker.client.health().problems))
        self.rates["x"] = None
        self.clock.run_for(15)
        self.assertEqual((len(self.times("x")), worker.client.health().problems), (1, []))

    def test_function_that_exits_is_reported_and_called_again(self):
        self.rates["x"] = SystemExit(3)
        self.fill("x", 1)
        worker = self.limited_worker()
        self.clock.run_for(5)
        self.assertIn("'x': SystemExit", str(worker.client.health().problems))
        del self.rates["x"]
        self.clock.run_for(5)
        self.assertEqual(self.names(), ["x/0000"])

    def test_hanging_function_delays_only_its_key_and_is_reported(self):
        self.rates["x"] = HANG
        self.fill("x", 2)
        self.fill("y", 1, after=0.5)
        worker = self.limited_worker(concurrency=1)
        self.clock.run_for(12)
        self.assertEqual(self.names(), ["y/0000"])
        self.assertIn("does not return for the key 'x'", str(worker.client.health().problems))
        del self.rates["x"]
        self.hanging.pop().callback(None)
        self.clock.run_for(1)
        self.assertEqual(self.names(), ["y/0000", "x/0000", "x/0001"])

    def test_function_is_not_called_for_a_key_while_it_hangs_for_that_key(self):
        self.rates["x"] = 0.001
        self.fill("x", 3)
        self.limited_worker()
        self.clock.run_for(1)
        self.rates["x"] = HANG
        self.clock.run_for(30)
        self.assertEqual(len(self.hanging), 1)
        self.rates["x"] = 100
        self.hanging.pop().errback(OSError())
        self.clock.run_for(5)
        self.assertEqual(len(self.starts), 3)

    def test_number_of_hanging_calls_is_limited(self):
        for number in range(30):
            self.rates[f"k{number}"] = HANG
            self.fill(f"k{number}", 1)
        self.limited_worker(concurrency=2)
        self.clock.run_for(30)
        self.assertEqual(len(self.hanging), 2 + LOOKUPS_MAX)

    def test_function_may_be_asynchronous_but_must_return_a_limit(self):
        async def rate_limit(key):
            return {"x": None, "y": 5}[key]

        self.fill("x", 1)
        self.fill("y", 1)
        worker = self.worker(rate_limit=rate_limit)
        self.clock.run_for(1)
        self.assertEqual(self.names(), ["x/0000"])
        self.assertIn("it must return None, or a limit", str(worker.client.health().problems))
