"""The findings of a single node, from the reports of the others."""

from typing import Any

from attrs import evolve
from twisted.trial.unittest import SynchronousTestCase

from tests.core.diagnosis.results import (
    NOW,
    TWO_LEFT,
    address,
    answer,
    dead,
    findings,
    gone,
    line,
    problem,
    silent,
    without_leader,
)
from uring.core.diagnosis.diagnose import diagnose_from_node
from uring.core.diagnosis.findings import Finding, Kind

NO_LEADER = "no leader at the moment; try again"
ALONE = (line(1, age=0.0), gone(2), gone(3))


def told(*lines: dict[str, Any], scheme: str = "", **status: Any) -> list[Finding]:
    """Return the findings of node 1, which reports ``lines`` and ``status``."""
    unavailable = None if status.get("leader", 1) else NO_LEADER
    seen = answer(1, *lines, unavailable=unavailable, **status)
    return diagnose_from_node(seen.status, seen.nodes, scheme)


class NodeTests(SynchronousTestCase):
    def test_healthy(self) -> None:
        """A member of a cluster without problems finds nothing."""
        self.assertEqual(told(), [])

    def test_same_words_as_the_doctor(self) -> None:
        """A lost quorum is reported exactly as uring doctor reports it."""
        refused = [problem("refused", each) for each in (2, 3)]
        (found,) = told(*ALONE, leader=None, peer_problems=refused)
        survivor = without_leader(answer(1, *ALONE, peer_problems=refused), NO_LEADER)
        connection = "connection refused: nothing is listening there"
        others = [evolve(dead(each), detail=connection, named=False) for each in (2, 3)]
        self.assertEqual([found], findings((survivor, *others)))
        self.assertEqual(found.kind, Kind.NO_QUORUM)
        self.assertIn("nothing can be written", found.text)
        self.assertIn(f"twistd -n uring -e {address(2)} -i 2", found.next[0])

    def test_cut_off(self) -> None:
        """A node that cannot tell whether the others run says so, and where to look."""
        (found,) = told(*ALONE, leader=None, scheme="https://")
        self.assertEqual(found.kind, Kind.NO_QUORUM)
        self.assertIn("the others may continue without it", found.text)
        self.assertIn(f"uring -e https://{address(2)},https://{address(3)} doctor", found.next[0])

    def test_never_heard(self) -> None:
        """A member that has never reported has no time since its last report."""
        silent = {name: value for name, value in gone(3).items() if name != "age"}
        (found,) = told(line(1, age=0.0), gone(2), silent, leader=None)
        self.assertIn(f"node 3 ({address(3)}): not heard of", found.evidence)

    def test_old_problem(self) -> None:
        """A refused connection of half a minute ago says nothing about the present."""
        old = [{**problem("refused", each), "age": 25.0} for each in (2, 3)]
        (found,) = told(*ALONE, leader=None, peer_problems=old)
        self.assertIn("the others may continue without it", found.text)

    def test_member_down(self) -> None:
        """A member whose process has ended is named, with the command that starts it."""
        (found,) = told(*TWO_LEFT, peer_problems=[problem("refused", 3)])
        self.assertEqual((found.kind, found.text), (Kind.MEMBER_DOWN, "it does not run"))

    def test_few_neighbours(self) -> None:
        """A follower of five that reaches only the leader belongs to a cluster that serves."""
        lines = (line(1), line(2, age=0.0), gone(3), gone(4), gone(5))
        self.assertEqual({each.kind for each in told(*lines, id=2)}, {Kind.MEMBER_DOWN})

    def test_no_member(self) -> None:
        """A node that nobody added says how to add it."""
        own = line(1, age=0.0, member=False, voter=False)
        (found,) = told(own, cluster=None, leader=None)
        self.assertEqual(found.kind, Kind.NOT_A_MEMBER)
        self.assertTrue(found.next)

    def test_removed(self) -> None:
        """A removed node says so, and nothing about the members that it remembers."""
        for is_member in (True, False):  # it may have been removed while it was down
            own = line(1, age=0.0, member=is_member, voter=is_member)
            asked = [address(2), address(3)]
            (found,) = told(own, line(2), gone(3), leader=None, role="NonMember", ask=asked)
            self.assertEqual(found.kind, Kind.NOT_A_MEMBER)
            others = f"http://{address(2)},http://{address(3)}"
            add = f"uring -e {others} members add 1 {address(1)}  # only if"
            self.assertIn(add, found.next[0])

    def test_added_incompletely(self) -> None:
        """A new node without any state is not taken for a removed one."""
        own = line(1, age=0.0, member=False, voter=False)
        found = told(own, leader=None, role="NonMember", ask=[address(2)], applied_index=0)
        self.assertNotIn("removed", " ".join(each.text for each in found))

    def test_waits_to_be_added(self) -> None:
        """A node that has met members is to be added, and must not found a cluster of its own."""
        own = line(1, age=0.0, member=False, voter=False)
        (found,) = told(own, cluster=None, leader=None, ask=[address(2)])
        self.assertEqual(found.next, (f"uring -e http://{address(2)} members add 1 {address(1)}",))
        self.assertNotIn("--bootstrap", " ".join(found.next))

    def test_clocks(self) -> None:
        """Clocks are compared among the members; the node's own counts once."""
        (found,) = told(line(1, age=0.0), line(2, wall_time=NOW + 60), line(3, wall_time=NOW + 60))
        self.assertEqual((found.kind, found.subject), (Kind.CLOCK, f"node 1 ({address(1)})"))


class DoctorTests(SynchronousTestCase):
    def test_silent_majority(self) -> None:
        """The doctor, too, cannot know whether voters that do not answer it are down."""
        survivor = without_leader(answer(1, *ALONE))
        unasked = [evolve(silent(each), named=False) for each in (2, 3)]
        (found,) = findings((survivor, *unasked))
        self.assertIn("the others may continue without it", found.text)
        self.assertIn("from another machine", found.next[0])
        self.assertIn("only if the disks of a majority are lost for good", found.next[-1])
