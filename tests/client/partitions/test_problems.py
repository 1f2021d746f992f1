"""A worker of partitions that makes no progress says so."""

from functools import partial

from twisted.internet.defer import Deferred
from twisted.logger import capturedLogs, formatEvent

from tests.client.partitions.base import TTL, PartitionsTestCase
from tests.selection import slow
from uring.client.calls.keys import KeyCalls
from uring.client.health import Health, check_health
from uring.client.partitions.worker import Membership
from uring.client.watches.followed_keys import FollowedKeys
from uring.core.engine.requests import read
from uring.core.partitions.model import load, partitions_range
from uring.core.partitions.move_history import read_moves
from uring.core.recipes.partitions import PartitionKeys
from uring.core.recipes.problems import PREFIX
from uring.core.recipes.transactions import put_op
from uring.errors import BadRequest, Forbidden, Unauthorized


def refusing(error):
    async def refuse(*arguments, **options):
        raise error

    return refuse


class ProblemTests(PartitionsTestCase):
    def setUp(self):
        super().setUp()
        self.worker = self.cluster.client()

    def run_worker(self, work=None):
        jobs = self.worker.partitions("jobs", 2, ttl=TTL)
        self.running["a"] = jobs, self.start(jobs.run(work or partial(self.work, "a")))
        self.pass_time(1)

    def assert_problem(self, text):
        (problem,) = self.worker.health().problems
        self.assertRegex(problem, f"^the worker for partitions 'jobs' .*{text}")

    def assert_notice(self, text):
        health = self.worker.health()
        self.assertEqual(health.problems, [])
        (notice,) = health.notices
        self.assertRegex(notice, f"^the worker for partitions 'jobs' .*{text}")

    def assert_recovered(self):
        self.assertEqual(self.worker.health(), Health([]))

    def test_worker_whose_token_is_refused_is_unhealthy_until_it_rejoins(self):
        self.worker = self.client_with_token_file()
        self.run_worker()
        refusal = self.patch(KeyCalls, "txn", refusing(Unauthorized("unknown token")))
        self.cluster.leave()
        self.pass_time(TTL + 6)
        self.assertIn("cannot join: unknown token", self.worker.health().problems[-1])
        refusal.restore()
        self.cluster.away = False
        self.pass_time(TTL + 2)
        self.assertEqual(self.loads(), {"a": 2})
        self.assert_recovered()

    def test_worker_without_room_for_its_watches_is_unhealthy_and_rejoins_slowly(self):
        limit = self.patch(FollowedKeys, "_read", refusing(BadRequest("too many watches")))
        self.run_worker()
        self.pass_time(5)
        self.assert_problem("cannot watch its partitions: too many watches")
        self.assertLess(self.cluster.asked.count("Grant"), 10)
        self.assertEqual(len(self.keys(PREFIX)), 1)
        limit.restore()
        self.pass_time(15)
        self.assertEqual(self.loads(), {"a": 2})
        self.assert_recovered()

    def test_work_that_keeps_failing_is_a_notice_until_it_recovers(self):
        failures = {0: 3, 1: 1}

        async def work(part):
            if failures[part.number]:
                failures[part.number] -= 1
                raise KeyError("tenant")
            await Deferred()

        self.run_worker(work)
        self.pass_time(4)
        self.assert_recovered()
        self.pass_time(3)
        self.assert_notice("partition 0 of 'jobs': KeyError: 'tenant'$")
        self.pass_time(40)
        self.assert_recovered()
        self.flushLoggedErrors(KeyError)

    def test_stopped_worker_has_no_problems(self):
        self.run_worker(refusing(KeyError()))
        self.pass_time(8)
        self.assert_notice(r"\(and 1 more\)")
        self.stop("a")
        self.assert_recovered()
        self.flushLoggedErrors(KeyError)

    def test_work_that_does_not_stop_is_a_problem_until_it_ends(self):
        self.run_worker()
        ending = self.end_slowly(1)
        self.running["a"][0].stop()
        self.pass_time(11)
        self.assert_problem("partition 1 of 'jobs'")
        ending.callback(None)
        self.pass_time(1)
        self.assert_recovered()

    def test_partition_that_cannot_be_released_is_a_problem(self):
        self.run_worker()
        refusal = self.patch(Membership, "_release_all", refusing(Forbidden("read only")))
        self.begin("b", count=2)
        self.pass_time(5)
        self.assert_problem("cannot hand over its partitions: read only")
        refusal.restore()
        self.pass_time(1)
        self.assert_recovered()


class NamesakeTests(PartitionsTestCase):
    def notices(self, worker):
        return check_health(self.running[worker][0]._context).notices

    def test_older_worker_reports_its_namesake_until_that_one_stops(self):
        self.begin("old", worker="one")
        with capturedLogs() as events:
            self.begin("new", worker="one", grace=0, settle=4)
        (line,) = [line for line in map(formatEvent, events) if "the same name 'one'" in line]
        self.assertEqual((self.notices("old"), self.notices("new")), ([line], []))
        self.stop("new")
        self.pass_time(1)
        self.assertEqual((self.loads(), self.notices("old")), ({"old": 8}, []))

    def test_standby_reports_only_a_newer_worker_of_its_own_name(self):
        self.begin("busy", count=1, worker="one")
        self.begin("old", count=1, worker="two")
        self.begin("other", count=1, worker="three", settle=4)
        self.assertEqual(self.notices("old"), [])
        self.begin("new", count=1, worker="two", settle=4)
        self.assertEqual((len(self.notices("old")), self.notices("new")), (1, []))

    def test_drained_namesake_replaces_nobody(self):
        self.begin("busy", count=1, worker="one")
        self.begin("old", count=1, worker="two")
        self.begin("new", count=1, worker="two", settle=4)
        self.done(self.running["new"][0].drain())
        self.assertEqual(self.notices("old"), [])


class CountTests(PartitionsTestCase):
    def join(self, name, stored, declared):
        self.done(self.client.partitions(name, stored).read_count())
        return self.start(self.client.partitions(name, declared).run(lambda part: Deferred()))

    def refusal(self, name, stored, declared):
        failure = self.failureResultOf(self.join(name, stored, declared), BadRequest)
        keys = self.done(self.client.page(PartitionKeys(name).prefix)).items
        self.assertEqual([each.key for each in keys], [PartitionKeys(name).count])
        return str(failure.value)

    def test_a_higher_count_is_refused_until_the_set_is_resized(self):
        self.assertIn("uring partitions resize 'my jobs' 6", self.refusal("my jobs", 2, 6))
        self.done(self.client.partitions("my jobs").resize(6))
        self.assertNoResult(self.join("my jobs", 6, 6))

    def test_a_resize_that_would_be_refused_is_not_advised(self):
        for name, stored, declared in ("odd", 2, 5), ("fewer", 8, 3):
            text = self.refusal(name, stored, declared)
            self.assertNotIn("uring partitions resize", text)
            self.assertIn(f"give the worker the count {stored}", text)

    def test_a_refused_background_worker_makes_its_process_unhealthy(self):
        self.begin("a", count=4)
        jobs = self.jobs(8)
        jobs.start(print)
        self.pass_time(1)
        self.assertIn("has 4 partitions, not 8", str(check_health(jobs._context).problems))
        self.flushLoggedErrors(BadRequest)

    def test_items_accept_any_count(self):
        self.done(self.client.assignments("bots", 4).partitions.read_count())
        self.assertNoResult(self.start(self.client.assignments("bots", 8).run(print)))

    def test_a_running_worker_does_not_return_to_a_set_with_fewer_partitions(self):
        self.begin("a", count=4)
        keys = PartitionKeys("jobs")
        self.done(self.client.txn(then=[put_op(keys.count, "2")]))  # as after a restore
        self.cluster.leave()
        self.pass_time(2 * TTL)
        self.cluster.away = False
        self.pass_time(3)
        health = check_health(self.running["a"][0]._context)
        self.assertIn("has 2 partitions, not 4", str(health))


class OutageTests(PartitionsTestCase):
    def reasons(self):
        (keys,) = self.done(read(self.cluster.engine, partitions_range("jobs")))
        return {each.reason for each in read_moves(load("jobs", keys.items))}

    @slow
    def test_workers_that_outlive_an_outage_have_not_crashed(self):
        self.begin("a")
        self.begin("b")
        self.begin("c", worker="named")
        self.patch(self.cluster.lessor, "step", 0.0)  # a new leader renews all leases
        self.cluster.leave()
        self.pass_time(2 * TTL)
        self.cluster.away = False
        self.pass_time(3)
        self.assertEqual(len(self.working), 8)
        self.assertEqual(self.reasons() & {"crash", "rejoin", "trial"}, {"rejoin"})
        self.assertEqual(self.cluster.engine.measures.partition_crashes["jobs"], 0)

    def test_worker_that_dies_after_it_has_rejoined_has_crashed(self):
        self.begin("a")
        self.cluster.leave()
        self.pass_time(2 * TTL)
        self.cluster.away = False
        self.pass_time(3)
        self.assertNotIn("crash", self.reasons())
        self.begin("b")
        crashes = self.cluster.engine.measures.partition_crashes
        before = crashes["jobs"]
        self.kill("a")
        self.pass_time(2 * TTL)
        self.assertEqual(crashes["jobs"], before + 1)
