"""The recorded problems of connections."""

from twisted.internet.task import Clock
from twisted.logger import Logger
from twisted.trial.unittest import SynchronousTestCase

from uring.raft_node.peers.connection_problems import (
    PROBLEMS_MAX,
    RECENT_SECONDS,
    ConnectionProblems,
)


class ProblemTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.clock = Clock()
        self.problems = ConnectionProblems(self.clock, Logger())

    def test_shown(self) -> None:
        """The last problem of each kind is returned with its age, if it is recent."""
        self.problems.report("a:1", "instance", "wiped", node=3)
        self.problems.report("a:1", "unreachable", "refused")
        self.clock.advance(1)
        self.problems.report("a:1", "instance", "wiped again", "there", 3)
        found = {each["code"]: each for each in self.problems.to_json()}
        self.assertEqual(
            found["instance"],
            {
                "address": "a:1",
                "node": 3,
                "code": "instance",
                "by": "there",
                "reason": "wiped again",
                "age": 0.0,
            },
        )
        self.assertEqual((found["unreachable"]["age"], found["unreachable"]["node"]), (1.0, None))
        self.clock.advance(RECENT_SECONDS)
        self.assertEqual([each["code"] for each in self.problems.to_json()], ["instance"])

    def test_over(self) -> None:
        """A successful connection removes the problems with its address."""
        self.problems.report("a:1", "cluster", "another one")
        self.problems.report("b:1", "cluster", "another one")
        self.problems.solved("a:1", "nobody")
        self.assertEqual([each["address"] for each in self.problems.to_json()], ["b:1"])

    def test_strangers(self) -> None:
        """The number of problems is limited; the oldest ones are removed."""
        for number in range(2 * PROBLEMS_MAX):
            self.problems.report(f"a:{number}", "closed", "nonsense")
        shown = self.problems.to_json()
        self.assertEqual(len(shown), PROBLEMS_MAX)
        self.assertEqual(shown[-1]["address"], f"a:{2 * PROBLEMS_MAX - 1}")
