"""The doctor's advice in each state of a quota and a disk."""

from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import answer, findings, line
from uring.raft_node.maintenance import headroom

ABOVE_QUOTA = {"fault_codes": ["space"], "faults": ["the keys exceed --quota-mb (1)"]}
LITTLE_SPACE = {"disk_free": 1 << 20, "disk_total": 1 << 30}


def finding(**status):
    (found,) = findings([answer(1, line(1, age=0.0), line(2), line(3, **status))])
    return found


class SpaceTests(SynchronousTestCase):
    def test_workers_are_advised_only_while_jobs_can_run(self):
        for used, work, can_drain in (
            (headroom.RESULTS - 0.01, "existing jobs continue", True),
            (headroom.RESULTS, "jobs wait to add", True),
            (headroom.USED_UP, "can occupy all workers", True),
            (headroom.ALL, "jobs stop", False),
        ):
            found = finding(**ABOVE_QUOTA, headroom_used=used)
            self.assertIn(work, str(found.evidence))
            self.assertEqual("run their workers" in str(found.next), can_drain)

    def test_advice_says_that_more_workers_do_not_help_jobs_that_wait_for_space(self):
        found = finding(**ABOVE_QUOTA, headroom_used=headroom.RESULTS)
        self.assertIn("more workers do not help", str(found.next))

    def test_full_disk_is_reported_before_a_full_quota(self):
        found = finding(**ABOVE_QUOTA, **LITTLE_SPACE)
        self.assertIn("df -h", found.next[0])
        self.assertIn("its quota is used up", found.evidence)

    def test_jobs_are_said_to_stop_only_below_the_reserve(self):
        below = finding(**LITTLE_SPACE, fault_codes=["space"])
        self.assertIn("locks and jobs", str(below.evidence))
        self.assertNotIn("--quota-mb", str(below.next))
        self.assertNotIn("locks and jobs", str(finding(**LITTLE_SPACE).evidence))
