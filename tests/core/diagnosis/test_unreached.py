"""The doctor says which members it could not check itself."""

from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import TWO_LEFT, address, answer, dead
from uring.core.diagnosis.cluster_view import ClusterView, Outcome
from uring.core.diagnosis.members import unreached_notices


def subjects(*results):
    return [each.subject for each in unreached_notices(ClusterView(list(results)))]


class UnreachedTests(SynchronousTestCase):
    def test_a_live_member_whose_certificate_is_refused_gets_a_notice(self):
        found = subjects(answer(1), answer(2), dead(3, Outcome.TLS, named=False))
        self.assertEqual(found, [f"node 3 ({address(3)})"])

    def test_a_member_that_is_down_or_named_is_left_to_the_findings(self):
        self.assertEqual(subjects(answer(1, *TWO_LEFT), dead(3, named=False)), [])
        self.assertEqual(subjects(answer(1), answer(2), dead(3, Outcome.TLS)), [])
