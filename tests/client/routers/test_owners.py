"""When a refusal blames the cluster."""

from types import SimpleNamespace

from twisted.trial.unittest import SynchronousTestCase

from uring.client.routers.owners import explain
from uring.client.routers.refusal import NO_CLUSTER, UNREACHABLE, Refusal


def lease(seconds_left):
    return SimpleNamespace(ttl=10, seconds_left=seconds_left)


class ExplanationTests(SynchronousTestCase):
    def test_a_refusal_stays_while_the_lease_is_renewed(self):
        self.assertEqual(explain(UNREACHABLE, lease(5)), UNREACHABLE)

    def test_the_cluster_is_blamed_if_the_lease_is_overdue_or_gone(self):
        self.assertEqual(explain(UNREACHABLE, lease(4.9)), NO_CLUSTER)
        self.assertEqual(explain(UNREACHABLE, None), NO_CLUSTER)

    def test_an_outcome_that_no_outage_causes_stays(self):
        for outcome in (None, Refusal("failed", "a lifespan"), Refusal("full", "all workers")):
            self.assertEqual(explain(outcome, None), outcome)
