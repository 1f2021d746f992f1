"""A worker that does not serve its items says so."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import TestCase

from tests.client.assignments.base import AssignmentsTestCase, raising
from tests.selection import slow
from tests.support.waiting import until
from uring.client import Client
from uring.client.assignments import follower
from uring.client.assignments.runner import STUCK_SECONDS
from uring.client.watches.followed_keys import FollowedKeys
from uring.client.workers.restarts import RECOVERED_SECONDS
from uring.core.recipes.problems import PREFIX
from uring.errors import BadRequest, Forbidden
from uring.testing import start_node


class ProblemTests(AssignmentsTestCase):
    def setUp(self):
        super().setUp()
        self.worker = self.cluster.client()

    def assert_problem(self, text, kind="worker"):
        (problem,) = self.worker.health().problems
        self.assertEqual(problem.kind, kind)
        self.assertRegex(problem, f"^the worker for assignments 'bots' .*{text}")
        self.assertIn(problem.partition(" (and ")[0], self.logged)
        self.assertEqual(len(self.keys(PREFIX)), 1)

    def assert_healthy(self):
        self.assertEqual(self.worker.health().problems, [])

    def read_items_by(self, read):
        self.patch(follower, "FollowedKeys", type("Keys", (FollowedKeys,), {"_read": read}))

    @slow
    def test_items_that_keep_failing_are_one_notice_until_they_recover_or_are_removed(self):
        self.behaviours = dict.fromkeys(("acme", "other"), raising(ValueError("no")))
        self.begin("a", self.worker)
        self.add("acme", "other", "good")
        self.pass_time(2)
        self.assert_healthy()
        self.pass_time(2)
        self.assert_healthy()
        (notice,) = self.worker.health().notices
        self.assertRegex(notice, r"item 'acme' of 'bots': ValueError: no \(and 1 more\)")
        self.assertIn(notice.partition(" (and ")[0], self.logged)
        self.assertEqual(
            [each.name for each in self.done(self.bots.list(failing=True))], ["acme", "other"]
        )
        self.done(self.bots.remove("other"))
        self.behaviours.clear()
        self.pass_time(RECOVERED_SECONDS + 5)
        self.assertEqual(self.worker.health().notices, [])
        self.flushLoggedErrors(ValueError)

    def test_item_beyond_the_limit_is_a_problem(self):
        self.begin("a", self.worker, max_items=1)
        self.add("first", "second")
        self.pass_time(4)
        self.assert_problem("already serves 1 items")

    def test_stuck_item_is_a_problem_until_its_work_ends(self):
        finished = self.ignore_loss("hangs")
        self.add("hangs")
        self.begin("a", self.worker)
        self.add("hangs", data=1)
        self.pass_time(STUCK_SECONDS + 1)
        self.assert_problem("item 'hangs'")
        finished.callback(None)
        self.assert_healthy()

    def test_token_without_the_prefix_of_the_items_is_a_problem(self):
        self.read_items_by(raising(Forbidden("no access to assignments/")))
        self.begin("a", self.worker)
        self.pass_time(1)
        self.assert_problem("no access to assignments/", "cluster")
        self.flushLoggedErrors(Forbidden)

    def test_items_that_never_arrive_are_a_problem(self):
        async def never(keys):
            await Deferred()

        self.read_items_by(never)
        self.begin("a", self.worker)
        self.pass_time(16)
        self.assert_problem("its items have not arrived", "cluster")
        self.stop("a")
        self.assert_healthy()


@slow
class StreamLimitTests(TestCase):
    async def test_too_few_streams_for_all_partitions_are_a_problem(self):
        node = await start_node("--limit=streams=5")
        self.addCleanup(node.stop)
        async with Client(node.endpoint) as client:
            bots = client.assignments("bots", 8)
            running = Deferred.fromCoroutine(bots.run(lambda item: Deferred()))
            try:
                await until(lambda: not client.health())
                self.assertIn("at most 5 watches", client.health().problems[0])
            finally:
                bots.stop()
                await running
        self.flushLoggedErrors(BadRequest)
