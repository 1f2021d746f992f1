"""The leader's measure of leases: never early, said again when lost, in bounded pieces."""

from collections.abc import Callable, Sequence
from typing import Any

from twisted.trial.unittest import SynchronousTestCase

from uring.core.keyspace.commands import Expire, Lease
from uring.raft_node.maintenance import lease_expiry
from uring.raft_node.maintenance.lease_expiry import LeaseExpiry

STEP = 0.5
TERM = 3


class LeaseExpiryTests(SynchronousTestCase):
    def setUp(self) -> None:
        self.stored: list[Lease] = []
        self.said: list[Expire] = []
        self.leases = LeaseExpiry(read=self.read, submit=self.submit, step=STEP)

    def read(self, after: int, count: int) -> list[Lease]:
        return [lease for lease in self.stored if lease.id > after][:count]

    def remaining(self, lease: int) -> float | None:
        known = self.leases._known.get(lease)
        return None if known is None else known.deadline - self.leases._now

    def submit(self, commands: Sequence[Expire], done: Callable[[Any], None]) -> None:
        self.said.extend(commands)

    def pass_(self, seconds: float, leads: bool = True) -> None:
        for _ in range(round(seconds / STEP)):
            self.leases.tick(TERM if leads else 0, STEP)

    def lead(self) -> None:
        self.leases.tick(TERM, 0.0)

    def test_over(self) -> None:
        """A lease that nobody renews is over after its time, not before."""
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True)])
        self.pass_(2.0)
        self.assertEqual((self.said, self.remaining(1)), ([], STEP))
        self.pass_(STEP)
        self.assertEqual(self.said, [Expire(1, 0)])

    def test_lease_was_shorter_by_the_time_since_the_last_tick(self) -> None:
        """A lease that begins just before a tick has its whole time, too."""
        self.lead()
        self.leases.on_applied([Lease(1, 1000, True)])
        self.leases.tick(TERM, STEP)  # nearly all of it was over when the lease began
        self.pass_(1.0 - STEP)
        self.assertEqual(self.said, [])

    def test_renewed(self) -> None:
        """A renewal begins the time again, and the expiry names it."""
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True)])
        self.pass_(1.5)
        self.leases.on_applied([Lease(1, 2000, True, 1)])
        self.pass_(2.0)
        self.assertEqual(self.said, [])
        self.pass_(STEP)
        self.assertEqual(self.said, [Expire(1, 1)])

    def test_a_lease_is_not_renewed_once_its_expiry_is_proposed(self) -> None:
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True)])
        self.assertEqual(self.leases.renew(1, TERM), 2000)
        self.pass_(3)
        self.assertEqual([each.lease for each in self.said], [1])
        self.assertEqual(self.leases.renew(1, TERM), 0)

    def test_a_lease_is_not_renewed_for_another_term(self) -> None:
        """The next tick forgets the deadlines of the previous term, and the renewal with them."""
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True)])
        self.assertEqual(self.leases.renew(1, TERM + 1), 0)

    def test_ended(self) -> None:
        """A lease that was revoked is forgotten."""
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True), Lease(1, 2000, False)])
        self.pass_(5)
        self.assertEqual((self.said, self.remaining(1)), ([], None))

    def test_new_leader_gives_the_whole_time(self) -> None:
        """A new leader gives each stored lease its whole time again."""
        self.stored = [Lease(1, 2000, True, 7)]
        self.pass_(60, leads=False)
        self.pass_(2 + STEP)
        self.assertEqual(self.said, [])
        self.pass_(STEP)
        self.assertEqual(self.said, [Expire(1, 7)])

    def test_deposed(self) -> None:
        """A former leader measures no leases, and begins again when it is elected again."""
        self.stored = [Lease(1, 2000, True)]
        self.pass_(2.0)
        self.pass_(10, leads=False)
        self.leases.on_applied([Lease(2, 1000, True)])
        self.pass_(2)
        self.assertEqual(self.said, [])

    def test_standstill_does_not_count(self) -> None:
        """A process that stood still for an hour has not seen that nobody renewed."""
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True)])
        self.leases.tick(TERM, 3600.0)
        self.assertEqual((self.said, self.remaining(1)), ([], 2.0))

    def test_said_again(self) -> None:
        """An expiry that has no effect is said again after a while, once each time."""
        self.lead()
        self.leases.on_applied([Lease(1, 2000, True)])
        self.pass_(2 + STEP + lease_expiry.REPEAT_SECONDS)
        self.assertEqual(self.said, [Expire(1, 0)] * 2)

    def test_read_in_pieces(self) -> None:
        """A new leader reads so many leases each tick; what is renewed meanwhile stays renewed."""
        self.patch(lease_expiry, "READ_EACH_TICK", 2)
        self.stored = [Lease(each, 2000, True) for each in range(1, 6)]
        self.lead()
        self.assertEqual(self.remaining(2), 2.0 + STEP)
        self.assertIsNone(self.remaining(3))
        self.leases.on_applied([Lease(4, 2000, True, 9)])
        self.pass_(1)
        self.assertEqual(self.remaining(5), 2.0 + STEP)
        self.pass_(2 + STEP)
        self.assertIn(Expire(4, 9), self.said)
        self.assertEqual({each.lease for each in self.said}, {1, 2, 3, 4, 5})

    def test_many_end_at_once(self) -> None:
        """So many end with one tick, the rest with the next."""
        self.patch(lease_expiry, "EXPIRE_EACH_TICK", 2)
        self.lead()
        self.leases.on_applied([Lease(each, 1000, True) for each in range(1, 6)])
        self.pass_(1 + STEP)
        self.assertEqual(len(self.said), 2)
        self.pass_(0.5)
        self.assertEqual(len(self.said), 4)

    def test_many_keys_end_at_once(self) -> None:
        """Leases are paced by their keys, and the next ones wait until these are deleted."""
        callbacks = []
        self.leases.count_keys = lambda lease: lease_expiry.KEYS_EACH_TICK // 2
        self.leases.submit = lambda some, done: (self.said.extend(some), callbacks.append(done))
        self.lead()
        self.leases.on_applied([Lease(each, 1000, True) for each in range(1, 6)])
        self.pass_(1 + 2 * STEP)
        self.assertEqual(len(self.said), 2)
        callbacks.pop()([])
        self.pass_(STEP)
        self.assertEqual(len(self.said), 4)

    def end_one_of_many(self, seconds):
        """Let the first of several leases end, which takes ``seconds``."""
        callbacks = []
        self.leases.count_keys = lambda lease: lease_expiry.KEYS_EACH_TICK
        self.leases.submit = lambda some, done: (self.said.extend(some), callbacks.append(done))
        self.lead()
        self.leases.on_applied([Lease(each, 1000, True) for each in range(1, 6)])
        while not self.said:
            self.pass_(STEP)
        self.pass_(seconds)
        callbacks.pop()([])

    def test_rest(self) -> None:
        """Leases that end together take at most half of the time."""
        self.patch(lease_expiry, "REPEAT_SECONDS", 10 * STEP)
        self.end_one_of_many(3 * STEP)
        self.pass_(2 * STEP)
        self.assertEqual(len(self.said), 1)
        self.pass_(STEP)
        self.assertEqual(len(self.said), 2)

    def test_store_is_behind(self) -> None:
        """A single lease does not wait for the store, and the next ones only for some time."""
        self.leases.has_room = lambda: False
        self.end_one_of_many(0)
        self.pass_(lease_expiry.REPEAT_SECONDS - STEP)
        self.assertEqual(len(self.said), 1)
        self.pass_(2 * STEP)
        self.assertEqual(len(self.said), 2)

    def test_heap_is_bounded(self) -> None:
        """A lease that is renewed a thousand times keeps no thousand deadlines."""
        self.lead()
        for renewals in range(1000):
            self.leases.on_applied([Lease(1, 2000, True, renewals)])
        self.assertLess(len(self.leases._due), 100)
