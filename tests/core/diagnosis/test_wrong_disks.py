"""The findings about nodes that have stopped serving, because their logs have diverged."""

from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import (
    TWO_LEFT,
    address,
    answer,
    findings,
    kinds,
    line,
    without_leader,
)
from uring.core.diagnosis.cluster_view import Outcome, ProbeResult
from uring.core.diagnosis.findings import Kind


def diverged(node_id):
    status = {"fault_codes": ["diverged"], "unavailable": "why", "leader": None}
    ahead = {"applied_index": 90_000, "commit_index": 90_000}
    result = answer(node_id, line(node_id, **ahead), **status, **ahead)
    return evolve(result, read_error="why", write_error="why")


class WrongDiskTests(SynchronousTestCase):
    def test_members_are_compared(self):
        """Its longer log does not make the others lag, and no advice deletes anything."""
        (found,) = findings([answer(1, *TWO_LEFT), answer(2, *TWO_LEFT), diverged(3)])
        self.assertEqual((found.kind, found.subject), (Kind.WRONG_DISK, f"node 3 ({address(3)})"))
        compared = [each.split("up to entry ")[1].split(",")[0] for each in found.evidence[1:]]
        self.assertEqual(compared, ["100", "100", "90000"])
        self.assertTrue(found.next[0].startswith("compare"))
        self.assertNotIn("delete", " ".join(found.next))
        self.assertRegex(" ".join(found.next), "only if this node's disk.*remove 3.*members add 3")

    def test_no_member_is_removed_without_a_working_majority(self):
        (found,) = findings([without_leader(answer(1, *TWO_LEFT)), diverged(3)])
        self.assertNotIn("remove", " ".join(found.next))

    def test_its_failing_backups_are_no_second_finding(self):
        backup = {"problem": "it has stopped", "last": None, "other_clusters": []}
        own = line(3, backup=backup, fault_codes=["diverged"])
        stopped = evolve(diverged(3), nodes=(own,))
        self.assertEqual(kinds(answer(1, *TWO_LEFT), stopped), [Kind.WRONG_DISK])

    def test_clone_beside_its_original(self):
        clone = evolve(diverged(3), address=address(4))
        (found,) = findings([clone, answer(1), answer(2), answer(3)])
        self.assertEqual((found.kind, found.subject), (Kind.WRONG_DISK, f"node 3 ({address(4)})"))
        self.assertNotIn("remove", " ".join(found.next))

    def test_a_wrong_disk_is_found_without_a_token(self):
        checks = ("leader failed: none known", "faults failed: diverged: node 3 has stopped")
        result = ProbeResult(address(3), True, Outcome.UNAUTHORIZED, checks=checks)
        self.assertEqual(kinds(result), [Kind.WRONG_DISK, Kind.UNAUTHORIZED])
