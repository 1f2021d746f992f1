"""Lack of space uses none of a job's retries, and failures take little space."""

from tests.client.jobs.timer_support import KEYS, TimersTestCase
from tests.selection import slow
from uring.client import put_op
from uring.client.jobs.timers.attempts.traceback_budget import BURST
from uring.errors import DiskFull, OutcomeUnknown
from uring.raft_node.maintenance.headroom import USED_UP

LONG_ERROR = OSError("é" * 400)


class HeadroomTestCase(TimersTestCase):
    def fill(self, headroom_used):
        self.cluster.engine.is_full = True
        self.cluster.engine.headroom_used = headroom_used

    def free(self):
        self.cluster.engine.is_full = False

    def listed(self):
        return {each.name: each for each in self.done(self.timers.list())}

    def size(self):
        items = self.done(self.admin.client.page(KEYS.prefix, None, 1000)).items
        return sum(len((each.key + each.value).encode()) for each in items)


class SettingTests(HeadroomTestCase):
    def setUp(self):
        super().setUp()
        self.set("a", after=1)
        self.client = self.process().client
        self.own = self.client.timers("set", ttl=2)
        self.calls = []

    def run_job_that_sets(self, names, **options):
        async def job(run):
            self.calls.append(run.attempt)
            for name in names:
                await self.own.set(name, after=3600)

        self.own.start(job, **options)
        self.clock.run_for(20)

    def test_only_a_job_can_use_the_headroom(self):
        self.fill(0.5)
        self.run_job_that_sets("bc")
        self.assertEqual(list(self.listed()), ["b", "c"])
        self.assertRaises(DiskFull, self.done, self.own.set("d", after=1))

    @slow
    def test_second_timer_waits_and_is_reported_without_a_restart(self):
        self.fill(USED_UP)
        self.run_job_that_sets("bc")
        self.assertEqual(list(self.listed()), ["a", "b"])
        self.assertIn("waiting for space", self.client.health().problems[0])
        self.free()
        self.clock.run_for(1)
        self.assertEqual((list(self.listed()), self.calls), (["b", "c"], [1]))
        self.assertEqual(self.client.health().problems, [])

    @slow
    def test_timer_that_renews_itself_has_no_other_successor(self):
        self.fill(USED_UP)
        self.run_job_that_sets("ab")
        (timer,) = self.listed().values()
        self.assertGreater(timer.due.timestamp(), 3600)

    @slow
    def test_timer_with_a_successor_waits_to_renew_itself(self):
        self.fill(USED_UP)
        self.run_job_that_sets("ba")
        self.assertLess(self.listed()["a"].due.timestamp(), 3600)

    @slow
    def test_time_limit_postpones_a_waiting_job(self):
        self.fill(USED_UP)
        self.run_job_that_sets("bc", time_limit=2)
        self.free()
        self.clock.run_for(30)
        self.assertEqual((list(self.listed()), set(self.calls)), (["b", "c"], {1}))

    @slow
    def test_waits_beyond_the_time_limit_count_towards_max_attempts(self):
        self.fill(USED_UP)
        self.run_job_that_sets("bc", time_limit=2, max_attempts=2)
        self.assertEqual((self.calls, self.listed()["a"].failed), ([1, 2], True))

    @slow
    def test_stopping_worker_gives_a_waiting_job_back(self):
        self.fill(USED_UP)
        self.run_job_that_sets("bc")
        self.own.stop()
        self.clock.run_for(2)
        self.assertEqual((self.keys(KEYS.worker), self.listed()["a"].attempts), ([], 0))

    @slow
    def test_waiting_set_many_stores_every_timer(self):
        self.fill(USED_UP)
        self.own.start(lambda run: self.own.set_many({f"{n}": {"after": 99} for n in range(70)}))
        self.clock.run_for(15)
        self.fill(0.5)
        self.clock.run_for(1)
        self.assertEqual(len(self.listed()), 70)

    @slow
    def test_refused_key_postpones_the_job_with_backoff(self):
        self.fill(0.5)
        self.own.start(lambda run: self.client.txn(then=[put_op("key", "value")]))
        self.clock.run_for(10)
        timer = self.listed()["a"]
        self.assertEqual((timer.failed, timer.attempts, timer.snoozes), (False, 0, 4))
        self.assertIn("the cluster is full", self.client.health().notices[0])
        self.free()
        self.clock.run_for(10)
        self.assertEqual(self.listed(), {})


@slow
class MaxAttemptsTests(HeadroomTestCase):
    def setUp(self):
        super().setUp()
        self.behaviour["a"] = DiskFull("no space")

    def tearDown(self):
        self.flushLoggedErrors(DiskFull)
        super().tearDown()

    def attempts(self):
        return [each.run.attempt for each in self.starts]

    def test_timer_is_given_up_with_its_error_after_the_last_attempt(self):
        self.set("a", after=1)
        self.fill(0.5)
        self.worker(max_attempts=3)
        self.clock.run_for(60)
        timer = self.listed()["a"]
        self.assertEqual((self.attempts(), timer.failed), ([1, 2, 3], True))
        self.assertIn("no space", timer.error)
        self.assertEqual(len(self.flushLoggedErrors(DiskFull)), 1)

    def test_schedule_gives_its_run_up_after_the_last_attempt(self):
        self.fill(0.5)
        worker = self.process()
        worker.client.schedule("a", every=30, max_attempts=2).start(self.job(worker))
        self.clock.run_for(80)
        self.assertEqual(self.attempts(), [1, 2, 1, 2])

    def test_counted_restarts_use_no_retry(self):
        self.set("a", after=0)
        self.worker(retries=1, max_attempts=9)
        self.clock.run_for(2)
        self.behaviour["a"] = OSError()
        self.clock.run_for(60)
        self.assertEqual(self.attempts(), [1, 2, 3, 4])


class ResultTests(HeadroomTestCase):
    def test_failure_is_short_and_can_be_retried(self):
        self.worker()
        for used in 0.0, USED_UP:
            self.free()
            self.set("a", after=2)
            self.clock.run_for(1)
            before = self.size()
            self.fill(used)
            self.behaviour["a"] = LONG_ERROR
            self.clock.run_for(2)
            timer = self.listed()["a"]
            self.assertEqual((timer.error, timer.traceback), (f"OSError: {'é' * 53}...", None))
            self.assertLess(self.size(), before + 500)
            self.behaviour.clear()
            self.assertTrue(self.done(self.timers.retry("a")))
            self.clock.run_for(2)
            self.assertEqual(self.listed(), {})

    def test_refusal_after_a_lost_reply_uses_no_retry(self):
        self.behaviour["a"] = OutcomeUnknown()
        self.behaviour["a"].__cause__ = DiskFull()
        self.set("a", after=0)
        self.worker()
        self.clock.run_for(2)
        self.behaviour.clear()
        self.clock.run_for(5)
        self.assertEqual(self.listed(), {})

    def test_failure_of_a_schedule_is_short(self):
        self.fill(USED_UP)
        self.behaviour["job"] = LONG_ERROR
        worker = self.process()
        worker.client.schedule("job", every=2).start(self.job(worker))
        self.clock.run_for(7)
        self.assertEqual(
            {(len(it.error), it.traceback) for it in self.history("job")}, {(65, None)}
        )

    @slow
    def test_refused_result_holds_up_no_other_timer(self):
        given_up = []

        async def on_give_up(run, error):
            given_up.append(run.timer)

        self.behaviour = {"recurring": OSError(), "once": OSError()}
        self.set("recurring", every=2)
        self.set("once", after=3)
        self.set_many(map(str, range(40)), 3)
        self.fill(USED_UP)
        worker = self.worker(concurrency=1, on_give_up=on_give_up)
        self.clock.run_for(6)
        self.assertEqual((list(self.listed()), given_up), (["once", "recurring"], ["once"]))
        self.assertIn("cannot start or record runs", worker.client.health().problems[0])
        self.free()
        self.clock.run_for(1)
        self.assertIn("recurring", given_up)

    @slow
    def test_mass_failure_keeps_few_tracebacks_and_hides_no_other_error(self):
        self.behaviour = {str(number): ConnectionError(number) for number in range(2 * BURST)}
        self.set_many(self.behaviour, 1)
        self.behaviour["other"] = PermissionError()
        self.set("other", after=2)
        self.worker(retries=2)
        self.clock.run_for(10)
        timers = self.listed()
        self.assertIsNotNone(timers.pop("other").traceback)
        self.assertEqual(sum(each.traceback is not None for each in timers.values()), BURST)
        for name, timer in timers.items():
            self.assertEqual((timer.attempts, timer.error), (3, f"ConnectionError: {name}"))

    @slow
    def test_timers_that_recover_leave_their_tracebacks_to_others(self):
        self.behaviour = {str(number): OSError() for number in range(BURST)}
        self.set_many(self.behaviour, 1)
        self.worker(retries=5)
        self.clock.run_for(1.5)
        self.behaviour = {"late": OSError()}
        self.set("late", after=3)
        self.clock.run_for(5)
        self.assertIsNotNone(self.listed()["late"].traceback)
