"""Many short, seeded schedules in which messages and nodes fail at random."""

import os

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.raft.fuzzer import Fuzzer, SafetyChecker
from tests.raft_node.raft.memory_network import Cluster
from tests.raft_node.raft.single_core import SingleCore
from tests.selection import slow
from uring.raft_node.raft.invariants import InvariantViolation

SEEDS = int(os.environ.get("URING_CHAOS_SEEDS", "300"))
STEPS = 1_200


class Schedules(SynchronousTestCase):
    @slow
    def test_safety_and_recovery(self) -> None:
        """No schedule elects two leaders, loses what is committed or keeps a majority stuck.

        URING_CHAOS_SEEDS says how many schedules; a failure names the seed to run again.
        """
        committed = leaders = 0
        for seed in range(SEEDS):
            fuzzer = Fuzzer(seed)
            try:
                fuzzer.run(STEPS)
            except Exception as error:
                raise AssertionError(f"seed {seed}: {error}") from error
            committed += len(fuzzer.checker.committed)
            leaders += len(fuzzer.checker.leaders)
        self.assertGreater(committed, 5 * SEEDS)
        self.assertGreater(leaders, SEEDS)


class Watching(SynchronousTestCase):
    """The checks of the schedules detect violations."""

    def test_sees_two_leaders(self) -> None:
        """Two leaders of one term are detected."""
        checker, cluster = SafetyChecker(), Cluster(2)
        for node in (1, 2):
            cluster.hosts[node].raw = SingleCore(node).lead([n for n in (1, 2, 3) if n != node]).raw
        self.assertRaises(InvariantViolation, checker.look, cluster)

    def test_sees_two_histories(self) -> None:
        """Different applied entries at one index are detected."""
        checker, clusters = SafetyChecker(), (Cluster(1), Cluster(1))
        for cluster, data in zip(clusters, (b"a", b"b"), strict=True):
            cluster.elect(1)
            cluster.propose(1, data)
        checker.look(clusters[0])
        clusters[1].hosts[2] = clusters[1].hosts.pop(1)
        clusters[1].hosts[2].settings = SingleCore(2).settings
        self.assertRaises(InvariantViolation, checker.look, clusters[1])

    def test_sees_incomplete_leader(self) -> None:
        """A leader without a committed entry is detected."""
        checker, cluster = SafetyChecker(), Cluster(3)
        cluster.elect(1)
        cluster.propose(1, b"x")
        checker.look(cluster)
        empty = SingleCore(2, term=5).lead((1, 3))
        cluster.hosts[2].raw = empty.raw
        self.assertRaises(InvariantViolation, checker.look, cluster)
