"""The doctor's advice in each state of a quota and a disk."""

from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import answer, findings, line
from uring.core.diagnosis.findings import Kind
from uring.raft_node.maintenance import headroom

ABOVE_QUOTA = {"fault_codes": ["space"], "faults": ["the keys exceed --quota-mb (1)"]}
LITTLE_SPACE = {"disk_free": 1 << 20, "disk_total": 1 << 30}


def finding(**status):
    (found,) = findings([answer(1, line(1, age=0.0), line(2), line(3, **status))])
    return found


class WriteTests(SynchronousTestCase):
    def test_a_failed_test_write_is_a_matter_of_permissions_and_a_late_one_of_speed(self):
        denied = "nothing can be written to /srv/uring: [Errno 13] Permission denied"
        (found,) = findings([evolve(answer(1), write_error=denied)])
        self.assertEqual((found.kind, found.evidence), (Kind.DIRECTORY, (denied,)))
        self.assertRegex(found.next[-1], "chmod -R u.rwX /srv/uring .* permission")
        (found,) = findings([evolve(answer(1), write_error="no answer in time")])
        self.assertEqual(found.kind, Kind.SLOW_DISK)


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
