"""Late copies of requests with stamps, in the state machine."""

from tests.core.keyspace.base import KeyspaceTestCase
from tests.support.commands import put
from uring.core.keyspace import idempotency, leases
from uring.core.keyspace.commands import (
    Compare,
    Expire,
    Grant,
    GrantUnused,
    Once,
    Revoke,
    Stamped,
    Step,
    Txn,
)

KEPT = 8


class StampTestCase(KeyspaceTestCase):
    def setUp(self):
        super().setUp()
        self.patch(idempotency, "ONCE_KEPT_MAX", KEPT)
        self.stamp = idempotency.stamp(self.state)

    def other_calls(self, count):
        for _ in range(count):
            self.one(Once(f"other {self.sequence}", put("other", "")))

    def is_alive(self, lease):
        return leases.load(self.state, lease).alive


class WriteTests(StampTestCase):
    def test_any_delay(self):
        """A copy gets the first result until its key is forgotten, and is refused afterwards."""
        for change in (put("a", "old"), Txn((), (put("a", "old"),))):
            late = Stamped(f"call {self.sequence}", change, idempotency.stamp(self.state))
            first = self.one(late)
            self.one(put("a", "new"))
            for count in range(2 * KEPT):
                self.assertEqual(
                    self.one(late), first if count < KEPT else idempotency.STAMP_EXPIRED
                )
                self.assertEqual(self.value(b"ka"), b"new")
                self.other_calls(1)

    def test_among_other_puts(self):
        """Only the expired one of several puts in an entry is refused."""
        self.other_calls(KEPT + 1)
        fresh = idempotency.stamp(self.state)
        self.apply(Stamped("1", put("a", "1"), fresh), Stamped("2", put("b", "2"), self.stamp))
        self.assertEqual((self.value(b"ka"), self.value(b"kb")), (b"1", None))

    def test_oldest_valid_stamp(self):
        self.other_calls(KEPT)
        self.one(Stamped("call", put("a", "1"), self.stamp))
        self.assertEqual(self.value(b"ka"), b"1")

    def test_stamp_of_another_cluster(self):
        self.assertEqual(self.one(Stamped("call", put("a", "1"), 99)), idempotency.STAMP_EXPIRED)

    def test_refusal_is_final(self):
        late = Stamped("call", put("a", "1", lease=7), self.stamp)
        refusal = self.one(late)
        self.one(Grant(5000, 7))
        self.assertEqual((self.one(late), self.value(b"ka")), (refusal, None))


class LeaseTests(StampTestCase):
    def test_a_duplicate_grant_creates_one_lease(self):
        late = Stamped("call", Grant(5000), self.stamp)
        self.assertEqual(self.one(late), self.one(late))
        self.assertEqual(len(leases.list_all(self.state, 0, 10)), 1)

    def test_revoke(self):
        """A client of etcd's API may grant the same ID again."""
        late = Stamped("call", Revoke(7), self.stamp)
        self.apply(Grant(5000, 7), late, Grant(5000, 7), late)
        self.assertTrue(self.is_alive(7))

    def test_ended_lease_stays_ended(self):
        revoked, expired, overtaken = (GrantUnused(5000, each) for each in (7, 8, 9))
        self.apply(revoked, Revoke(7), Revoke(9))
        self.one(Expire(8, self.one(expired).renewals))
        for late in (revoked, expired, overtaken):
            self.assertFalse(self.one(late).alive)
            self.assertFalse(self.is_alive(late.id))

    def test_a_forgotten_grant_does_not_revive_its_lease(self):
        late = GrantUnused(5000, 7, self.stamp)
        self.apply(late, Revoke(7))
        self.other_calls(KEPT)
        self.assertEqual(self.one(late), idempotency.STAMP_EXPIRED)

    def test_earlier_version(self):
        """The effect of an entry never changes: before version 4, an end leaves no record."""
        self.version = 3
        self.apply(Grant(5000, 7), Revoke(7))
        self.assertEqual(idempotency.stamp(self.state), self.stamp)


class StepTests(StampTestCase):
    def step(self, command):
        return self.one(Step("call", command, self.stamp))

    def test_first_success_finishes(self):
        failing = Txn((Compare(b"ka", "version", "=", 9),), (put("a", "1"),))
        self.assertFalse(self.step(failing).succeeded)
        self.assertTrue(self.step(Grant(5000, 7)).alive)
        self.assertTrue(self.step(Txn((), (put("a", "2"),))).succeeded)
        self.assertTrue(self.step(Txn((), (put("a", "3"),))).succeeded)
        self.assertEqual(self.step(Revoke(7)).code, "conflict")
        self.assertEqual((self.value(b"ka"), self.is_alive(7)), (b"2", True))

    def test_key_of_a_write(self):
        self.one(Stamped("call", put("a", "1"), self.stamp))
        self.assertEqual(self.step(Txn((), ())).code, "idempotency_key_reused")
