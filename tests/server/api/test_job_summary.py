"""The summary of all jobs: when it is read, who sees what, and what it says about its gaps."""

import time

from prometheus_client.exposition import generate_latest
from twisted.internet.defer import Deferred
from twisted.internet.task import Clock
from twisted.trial.unittest import SynchronousTestCase

from tests.server.api.job_support import JobsTestCase
from tests.support.commands import put
from tests.support.fake_engine import FakeEngine
from tests.support.job_keys import schedule_keys, timer_keys
from uring.client.calls.job_summary import read_sets
from uring.core.engine.timer_activity import TimerActivity
from uring.errors import Overloaded, Unavailable
from uring.request_handlers import named_sets, pacing
from uring.request_handlers.job_summary import passes as job_passes
from uring.request_handlers.job_summary.all_jobs import GetJobs
from uring.request_handlers.job_summary.passes import JobPasses
from uring.server.api.rest.metrics import JobCollector

SETS = 40
READ_SECONDS = 0.01


def names(sets):
    return [each["name"] for each in sets]


def fail_reads(test, prefix, error):
    query = FakeEngine.query

    def failing(engine, queries, done, *arguments):
        if any(each.key[1:].startswith(prefix) for each in queries):
            done([error] * len(queries))
        else:
            query(engine, queries, done, *arguments)

    test.patch(FakeEngine, "query", failing)


class PassTests(SynchronousTestCase):
    """Each read takes time, so that a pass lasts longer than a request waits."""

    def setUp(self):
        self.clock = Clock()
        start = time.time()
        self.patch(time, "time", lambda: start + self.clock.seconds())
        self.engine = FakeEngine()
        self.reads = 0
        for number in range(SETS):
            self.add(f"set-{number:02}")
        query = FakeEngine.query

        def slow_query(*arguments):
            self.reads += 1
            self.clock.rightNow += READ_SECONDS
            query(*arguments)

        self.patch(FakeEngine, "query", slow_query)
        self.passes = JobPasses(self.engine, self.clock)

    def add(self, name):
        self.engine.submit([put(*each) for each in timer_keys(name, "a", 600).items()], list)

    def finish(self, coroutine):
        result = Deferred.fromCoroutine(coroutine)
        self.run_until_idle()
        return self.successResultOf(result)

    def run_until_idle(self):
        while self.clock.getDelayedCalls():
            self.clock.advance(pacing.PAUSE_SECONDS)

    async def do(self, operation, fields, stale=False):
        self.clock.rightNow += 0.001
        return await GetJobs(**fields).run(self.engine, self.passes, stale)

    def test_pass_yields_to_the_reactor_between_sets(self):
        Deferred.fromCoroutine(self.passes.recent())
        self.assertLess(self.reads, 5)

    def test_first_request_says_that_the_sets_are_being_counted(self):
        found = self.finish(self.do("GetJobs", {"kind": "timers"}))
        self.assertEqual((found["age"], names(found["timers"])), (None, []))
        self.assertEqual([each["code"] for each in found["left_out"]], ["pending"])

    def test_polling_shares_a_summary_until_the_node_has_rested(self):
        self.finish(self.passes.recent())
        reads = self.reads
        self.add("new")
        found = self.finish(self.passes.recent())
        self.assertEqual((len(found.jobs["timers"]), self.reads), (SETS, reads))
        self.assertAlmostEqual(found.age, self.clock.seconds(), 2)
        self.clock.advance(job_passes.REST_SECONDS_MAX)
        self.assertEqual(self.reads, reads)
        self.finish(self.passes.recent())
        self.assertIn("new", names(self.finish(self.passes.recent()).jobs["timers"]))

    def test_old_summary_is_discarded(self):
        self.finish(self.passes.recent())
        self.clock.advance(job_passes.AGE_SECONDS_MAX + 1)
        self.assertIsNone(self.finish(self.passes.recent()))

    def test_clients_share_a_pass_that_began_after_they_asked(self):
        self.finish(self.passes.recent())
        reads_per_pass = self.reads
        Deferred.fromCoroutine(self.passes.fresh(False))
        self.add("new")
        asking = [Deferred.fromCoroutine(read_sets(self.do, "timers", False)) for _ in range(3)]
        self.run_until_idle()
        for each in asking:
            self.assertIn("new", names(self.successResultOf(each)))
        self.assertLess(self.reads, 3.5 * reads_per_pass)

    def test_client_fails_instead_of_omitting_a_set(self):
        fail_reads(self, b"timers/set-07/", Overloaded("too large"))
        asking = Deferred.fromCoroutine(read_sets(self.do, "timers", False))
        self.run_until_idle()
        self.assertIn("'set-07'", self.failureResultOf(asking, Unavailable).getErrorMessage())

    def test_stop_fails_the_waiting_requests_and_leaves_no_timer(self):
        asking = [Deferred.fromCoroutine(self.passes.fresh(False)) for _ in range(2)]
        self.passes.stop()
        for each in asking:
            self.failureResultOf(each, Unavailable)
        self.assertEqual(self.clock.getDelayedCalls(), [])


class RouteTests(JobsTestCase):
    async def setUp(self):
        await super().setUp()
        await self.store(schedule_keys("nightly", 60))
        for name in ("mail", "mail-2", "secret"):
            await self.store(timer_keys(name, "a", -60))

    async def team(self, *prefixes):
        """Return a function that sends GET requests with a token for these prefixes."""
        admin = await self.request("POST", "/tokens", {"name": "ops", "role": "admin"})
        body = {"name": "shop", "role": "read", "prefixes": prefixes}
        header = f"Bearer {admin.json()['token']}"
        team = await self.request("POST", "/tokens", body, Authorization=header)
        return lambda path: self.request(
            "GET", path, Authorization=f"Bearer {team.json()['token']}"
        )

    async def test_all_pages_of_sets_are_listed(self):
        await self.store({"timers/n": "", "timers/o": ""})
        self.patch(named_sets, "NAMES_PER_READ", 1)
        self.assertEqual(names(await self.read("/timers")), ["mail-2", "mail", "secret"])

    async def test_token_sees_only_its_own_partitions_in_the_metrics(self):
        measures = self.engine.measures
        for name in ("ours", "ours-not"):
            await self.store({f"partitions/{name}/count": "4"})
            measures.partition_crashes[name] = 1
            measures.partition_moves[name, "join"] = 1
        await self.request("POST", "/rings/ours-not", {"size": 4})
        get = await self.team("partitions/ours/")
        metrics = (await get("/metrics")).body
        self.assertIn(b'uring_partitions{name="ours"} 4', metrics)
        self.assertIn(b'findings{kind="unserved-work",name="ours",type="partitions"} 1', metrics)
        self.assertNotIn(b"ours-not", metrics)

    async def test_token_sees_only_the_sets_that_it_may_read_whole(self):
        get = await self.team("timers/mail/", "timers/secret/timer/")
        fail_reads(self, b"timers/mail-2/", Overloaded("too large"))
        self.assertEqual(names((await get("/timers")).json()), ["mail"])
        response = await get("/jobs")
        self.assertEqual({each["code"] for each in response.json()["left_out"]}, {"forbidden"})
        metrics = (await get("/metrics")).body
        self.assertIn(b'uring_timers_late{name="mail"} 1.0', metrics)
        self.assertIn(b'uring_jobs_left_out{kind="timers"} 1.0', metrics)
        for hidden in (b'"secret"', b"mail-2", b"nightly"):
            self.assertNotIn(hidden, response.body + metrics)

    async def test_findings_are_not_healthy_if_the_token_hides_the_workers_problems(self):
        get = await self.team("timers/mail/")
        found = (await get("/cluster/findings")).json()
        self.assertIn("not-checked", names(found["findings"]))

    async def test_set_that_cannot_be_counted_is_named_and_hides_no_other(self):
        fail_reads(self, b"timers/mail/", Overloaded("too large"))
        found = await self.read("/jobs")
        self.assertEqual(names(found["timers"]), ["mail-2", "secret"])
        self.assertEqual(names(found["left_out"]), ["mail"])
        await self.assert_metrics('jobs_left_out{kind="timers"} 1', "jobs_summary_age_seconds 0")

    async def test_metrics_say_that_the_jobs_could_not_be_read(self):
        fail_reads(self, b"timers/", Unavailable("no state"))
        await self.assert_metrics('jobs_left_out{kind="schedules"} 1', "has_leader 1")
        self.assertEqual((await self.request("GET", "/timers")).code, 503)

    async def test_metrics_are_rendered_as_the_library_renders_them(self):
        name = 'a"\\\nb'
        sets = [each | {"name": name} for each in await self.read("/timers")][:1]
        collector = JobCollector([], sets, [], {name.encode(): TimerActivity()}, [], 1.5)
        self.assertEqual(collector.render(), generate_latest(collector))
