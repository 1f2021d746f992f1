"""How a router's worker joins, and what it concludes from the other workers' keys."""

from unittest.mock import Mock, patch

from tests.client.routers.scenario import Scenario
from tests.long.sim.routers.plots import Replacement
from tests.selection import slow
from uring.client import problems
from uring.client.routers import recorded_owners
from uring.client.routers.calls import RouterCalls
from uring.client.workers.joining import REFUSED_SECONDS
from uring.client.workers.port_options import PortOptions
from uring.core.recipes.routers import workers_prefix
from uring.core.recipes.transactions import put_op
from uring.errors import Forbidden, Unavailable


class JoinTests(Scenario):
    def start_on(self, host, name, advertise):
        process = self.create(name)
        address = advertise, 9000 + ord(name)
        process.owners._port._options = PortOptions(address, address, None)
        with patch.object(recorded_owners, "host_id", lambda: host):
            process.start()
        return process

    def assert_cannot_join(self, process, reason):
        """Expect the reason in ``health()``, and from ``claim`` without a delay."""
        self.until(lambda: process.owners._membership.obstacle, within=1)
        self.assertFalse(process.has_joined)
        (problem,) = process.client.health().problems
        self.assertEqual(problem.kind, "cluster")
        failure = self.failureResultOf(process.owners.claim("x"), Unavailable)
        self.assertIn(reason, problem)
        self.assertIn(reason, failure.getErrorMessage())

    def assert_recovers(self, process):
        self.until(lambda: process.has_joined, within=REFUSED_SECONDS + 1)
        self.assertTrue(process.owners.identity.secret)
        self.assertEqual(process.client.health().problems, [])
        self.result(process.owners.claim("x"))

    def test_a_loopback_worker_waits_until_the_worker_on_another_host_has_gone(self):
        first = self.start_on("one", "a", "10.0.0.1")
        self.until(lambda: first.has_joined)
        second = self.start_on("two", "b", "127.0.0.1")
        self.assert_cannot_join(second, "advertise=")
        self.assertEqual(len(self.world.view._leases_by_holder), 1)
        first.stop()
        self.assert_recovers(second)

    def test_of_two_loopback_workers_that_join_at_once_only_the_first_stays(self):
        workers = [self.start_on(name, name, "127.0.0.1") for name in "ab"]
        self.until(lambda: len(self.world.view.leases) == 2, within=1)
        first_lease = next(iter(self.world.view.leases))
        self.pass_time(0.5)
        second, first = sorted(workers, key=lambda each: each.has_joined)
        self.assert_cannot_join(second, "advertise=")
        self.assertEqual(first.owners.identity.lease, first_lease)
        self.assertEqual(list(self.world.view.leases), [first_lease])

    def test_loopback_workers_on_one_host_and_a_reachable_one_on_another_all_join(self):
        places = ("one", "a", "127.0.0.1"), ("one", "b", "127.0.0.1"), ("two", "c", "10.0.0.2")
        workers = []
        for place in places:
            workers.append(self.start_on(*place))
            self.until(lambda: workers[-1].has_joined, within=1)
        self.pass_time(0.5)
        self.assertEqual([each.has_joined for each in workers], [True] * 3)

    def test_a_worker_reports_a_missing_permission_until_it_is_granted(self):
        refusal = Forbidden("this token may not write routers/chats/")
        with patch.object(RouterCalls, "secret", side_effect=refusal):
            process = self.start("a")
            self.assert_cannot_join(process, "may not write routers/chats/")
        self.assert_recovers(process)

    def test_a_worker_warns_once_if_its_token_hides_its_problems_from_the_doctor(self):
        context = self.join("a").client._context
        warn = self.replace(context.runtime, "log", Mock()).warn
        self.replace(problems._ProblemSession, "publish", Mock(side_effect=Forbidden("no")))
        problem = problems.Problem(context, "the worker")
        for _ in range(2):
            problem.report("is stuck")
            self.pass_time(1)
            problem.resolve()
            self.pass_time(1)
        self.assertEqual(str(warn.call_args_list).count("--prefix problems/"), 1)

    def test_a_refused_worker_pauses_before_it_asks_again(self):
        secret = self.replace(RouterCalls, "secret", Mock(side_effect=Forbidden("no")))
        self.start("a")
        self.pass_time(REFUSED_SECONDS)
        self.assertEqual(secret.call_count, 1)

    def test_a_foreign_key_among_the_workers_is_ignored(self):
        membership = self.join("a").owners._membership
        lease = membership.lease.id
        prefix = workers_prefix(self.world.router_name)
        for key in (f"{prefix}note", membership.key.replace(prefix, f"{prefix}other/")):
            self.result(membership.calls.txn([], [put_op(key, "text")]))
        other = self.join("b").owners.identity.lease
        self.pass_time(0.5)
        self.assertEqual(list(membership.workers), [lease, other])


class EndedLeaseTests(Scenario):
    def setUp(self):
        super().setUp()
        self.world.plot = Replacement(self.world)

    @slow
    def test_connections_are_cut_if_an_empty_cluster_gives_their_lease_to_another_process(self):
        old, entry = self.join("a"), self.join("b")
        lease = old.owners.identity.lease
        cut = self.replace(entry.forwarding, "cut", Mock())
        entry.pause(6)
        old.kill()
        self.world.plot.replace("empty")
        new = self.join("c")
        self.assertEqual(new.owners.identity.lease, lease)
        cut.assert_not_called()
        self.until(lambda: entry.owners._membership.workers[lease].address == new.address)
        cut.assert_any_call(lease)

    def test_connections_stay_if_a_worker_announces_its_stop(self):
        stopping, entry = self.join("a"), self.join("b")
        lease = stopping.owners.identity.lease
        cut = self.replace(entry.forwarding, "cut", Mock())
        stopping.owners.stop(self.world.now + 1)
        self.until(lambda: entry.owners._membership.workers[lease].is_stopping)
        cut.assert_not_called()
