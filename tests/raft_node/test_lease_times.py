"""Since when leases exist and locks are held, as a node saw it."""

from twisted.trial.unittest import SynchronousTestCase

from tests.selection import slow
from tests.support.node_harness import NodeHarness, make_harness
from uring.core.keyspace.changes import Change
from uring.core.keyspace.commands import Grant, Lease, Put, Revoke
from uring.core.keyspace.records import CLIENT
from uring.core.recipes.locks import lock_key
from uring.raft_node.maintenance.lease_times import LOCKS_MAX, RELEASES_MAX, LeaseTimes, Since


class LeaseTimesTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.times = LeaseTimes(100.0)
        self.is_current = True

    def grant(self, now: float, *leases: int) -> None:
        self.times.applied(now, self.is_current, [Lease(each, 5000, True) for each in leases], [])

    def end(self, now: float, lease: int, lock: bytes = b"jobs") -> None:
        deleted = Change(2, CLIENT + lock_key(lock, lease), b"", b"old")
        self.times.applied(now, self.is_current, [Lease(lease, 5000, False)], [deleted])

    def test_granted(self) -> None:
        """A lease exists since it was granted; a renewal changes nothing."""
        self.grant(110.0, 1)
        self.times.applied(120.0, True, [Lease(1, 5000, True, renewals=4)], [])
        self.assertEqual(self.times.since(1), Since(110.0, True))

    def test_older_than_the_node(self) -> None:
        """A lease that was there when the node started is at least as old."""
        self.assertEqual(self.times.since(7), Since(100.0, False))
        self.grant(110.0, 8)
        self.times.reset(120.0)
        self.assertEqual(self.times.since(8), Since(120.0, False))

    def test_catching_up(self) -> None:
        """The entries that a node applies while it catches up may be old."""
        self.is_current = False
        self.grant(110.0, 1)
        self.assertEqual(self.times.since(1), Since(110.0, False))

    def test_ids_that_clients_have_chosen(self) -> None:
        self.grant(110.0, 9, 5, 2)
        self.end(120.0, 9)
        self.end(130.0, 2)  # gave up
        self.assertEqual(self.times.since(5, b"jobs"), Since(120.0, True))

    def test_lock_that_was_waited_for(self) -> None:
        """A lock is held since the holder before it left, not since it was asked for."""
        self.grant(110.0, 1, 2, 3, 4)
        self.assertEqual(self.times.since(1, b"jobs"), Since(110.0, True))
        self.end(120.0, 1)
        self.end(130.0, 3)  # gave up
        self.assertEqual(self.times.since(2, b"jobs"), Since(120.0, True))
        self.assertEqual(self.times.since(2, b"other"), Since(110.0, True))
        self.end(140.0, 2)
        self.assertEqual(self.times.since(4, b"jobs"), Since(140.0, True))

    def test_free_lock(self) -> None:
        """A lock that was free is held since it was asked for."""
        self.grant(110.0, 1)
        self.end(120.0, 1)
        self.grant(130.0, 2)
        self.assertEqual(self.times.since(2, b"jobs"), Since(130.0, True))

    @slow
    def test_bounds(self) -> None:
        """Only the latest releases are remembered."""
        for lease in range(1, LOCKS_MAX + 10):
            self.end(float(lease), lease, b"lock %d" % lease)
            self.end(float(lease), lease, b"the same")
        released = self.times._released
        self.assertEqual(len(released), LOCKS_MAX)
        self.assertEqual(len(released[b"the same"]), RELEASES_MAX)
        self.assertEqual(self.times._granted, {})


class NodeTests(SynchronousTestCase):
    def test_held_since(self) -> None:
        """A node tells for how long a lock is held, and that it knows it exactly."""
        harness: NodeHarness = make_harness(self.mktemp())
        self.addCleanup(harness.close)
        harness.settle()
        harness.pass_time(2)

        def lock(lease: int) -> None:
            harness.submit(Grant(60_000, lease))
            harness.settle()
            harness.submit(Put(CLIENT + lock_key(b"jobs", lease), b"me", lease))
            harness.settle()

        def held(lease: int, name: bytes | None) -> tuple[int, bool]:
            seconds, is_exact = harness.node.engine.held_since(lease, name)
            return round(seconds), is_exact

        lock(1)
        harness.pass_time(5)
        lock(2)
        harness.pass_time(5)
        self.assertEqual(held(1, b"jobs"), (10, True))
        harness.submit(Revoke(1))
        harness.settle()
        harness.pass_time(5)
        self.assertEqual(held(2, b"jobs"), (5, True))
        self.assertEqual(held(2, None), (10, True))
