"""Leases, and the keys that are attached to them."""

from tests.core.keyspace.base import KeyspaceTestCase
from uring.core.keyspace import leases, version_1
from uring.core.keyspace.commands import (
    KEEP_LEASE,
    Compare,
    DeleteRange,
    Expire,
    GetLease,
    GetLeases,
    Grant,
    KeepAlive,
    Lease,
    Put,
    Refused,
    Revoke,
    Txn,
)
from uring.core.keyspace.limits import LEASE_KEYS_SHOWN, LEASE_TTL_MS_MAX, LEASE_TTL_MS_MIN
from uring.core.keyspace.work_budget import CHECKED_BYTES, Work

A, B, C, D = b"ka", b"kb", b"kc", b"kd"


class LeaseTests(KeyspaceTestCase):
    def keys(self, lease: int) -> list[bytes]:
        return leases.keys_of(self.state, lease)

    def test_ids(self) -> None:
        """Each lease has a new ID, unless the client chooses one that is free."""
        self.assertEqual(self.one(Grant(5000)), Lease(1, 5000, True))
        self.assertEqual(self.one(Grant(6000, 2)).id, 2)
        self.assertEqual(self.one(Grant(6000, 2)).code, "conflict")
        self.assertEqual(self.one(Grant(7000)), Lease(3, 7000, True))
        self.apply(Revoke(3))
        self.assertEqual(self.one(Grant(7000)), Lease(4, 7000, True))

    def test_limits(self) -> None:
        """The length, the number of leases and the number of their keys are limited."""
        for ttl in (LEASE_TTL_MS_MIN - 1, LEASE_TTL_MS_MAX + 1, -1):
            self.assertEqual(self.one(Grant(ttl)).code, "bad_request")
        self.patch(leases, "LEASES_MAX", 2)
        self.patch(leases, "LEASE_KEYS_MAX", 1)
        self.apply(Grant(5000), Grant(5000), Put(A, b"", 1))
        self.assertEqual(self.one(Grant(5000)).code, "conflict")
        self.assertIsInstance(self.one(Put(B, b"", 1)), Refused)
        self.assertIsNone(self.value(B))

    def test_an_id_outside_the_range_is_refused(self) -> None:
        self.assertEqual(self.one(Grant(5000, -1)).code, "bad_request")
        self.version = leases.LARGER_IDS_VERSION - 1
        self.assertEqual(self.one(Grant(5000, leases.EARLIER_ID_END)).code, "bad_request")

    def test_reading_a_large_key_of_a_lease_reports_heavy_work(self) -> None:
        """The node gets the report while it can still prepare for a long pause."""
        self.apply(Grant(5000), Put(A, bytes(CHECKED_BYTES), 1))
        reports: list[bool] = []
        work = Work(check_from=CHECKED_BYTES >> 10, on_heavy=lambda: reports.append(True))
        next(leases.attached(self.state, [A], work))
        self.assertEqual(reports, [True])

    def test_revoked(self) -> None:
        """The keys of a lease are deleted with it, at one revision."""
        self.apply(Grant(5000), Put(C, b""), Put(A, b"", 1), Put(B, b"", 1))
        applied = self.apply(Revoke(1))
        ended = Lease(1, 5000, False, revision=5)
        self.assertEqual((applied.results, applied.leases), ([ended], [ended]))
        self.assertEqual([(each.revision, each.name) for each in applied.events], [(5, A), (5, B)])
        self.assertEqual([key for key, _ in self.state.iterate(b"k")], [C])
        self.assertEqual(self.one(Revoke(1)), Lease(1, 0, False))

    def test_revoked_after_a_comparison(self) -> None:
        """A lease ends with its own keys, whichever key was compared before."""
        for attached in ([], [A], [B], [A, B]):
            lease = self.one(Grant(5000)).id
            self.apply(*[Put(key, b"", lease if key in attached else 0) for key in (A, B)])
            check = Txn((Compare(A, "create", ">", 0),), (), (DeleteRange(A),))
            applied = self.apply(check, Revoke(lease))
            self.assertEqual([each.name for each in applied.events], attached)

    def test_large(self) -> None:
        """The end of a lease with much data has several revisions, which the history stores apart.

        Nodes could not send one record with all the data to each other.
        """
        self.version = 1
        self.patch(version_1, "DELETED_BYTES_MAX", 500_000)
        self.apply(Grant(5000), *(Put(name, bytes(200_000), 1) for name in (A, B, C)))
        applied = self.apply(Revoke(1))
        self.assertEqual([each.revision for each in applied.events], [5, 5, 6])
        self.assertEqual([(each.first, each.last) for each in applied.records], [(5, 5), (6, 6)])
        self.assertEqual(self.machine.revision(self.state), 6)

    def test_expiry_of_a_renewed_lease(self) -> None:
        """An expiry that was measured before the last renewal has no effect."""
        self.apply(Grant(5000), Put(A, b"1", 1))
        renewed = Lease(1, 5000, True, 1)
        self.assertEqual(self.one(KeepAlive(1)), renewed)
        self.assertEqual(self.one(Expire(1, 0)), renewed)
        self.assertEqual(self.value(A), b"1")
        self.assertEqual(self.one(Expire(1, 1)), Lease(1, 5000, False, 1, 3))
        self.assertIsNone(self.value(A))
        self.assertEqual(self.one(KeepAlive(1)), Lease(1, 0, False))

    def test_late_expiry(self) -> None:
        """The expiry of an earlier lease does not end a new one with the same ID."""
        earlier = self.one(Grant(5000, 7))
        self.apply(Revoke(7), Grant(60_000, 7), Put(A, b"", 7), Expire(7, earlier.renewals))
        self.assertTrue(leases.load(self.state, 7).alive)
        self.assertEqual(self.keys(7), [A])

    def test_detached(self) -> None:
        """A put without the lease, a put with another lease and a delete detach a key."""
        self.apply(Grant(5000), Grant(5000), *(Put(name, b"1", 1) for name in (A, B, C, D)))
        self.apply(Put(A, b"2"), DeleteRange(B), Put(C, b"1", 2), Put(D, b"2", KEEP_LEASE))
        self.assertEqual((self.keys(1), self.keys(2)), ([D], [C]))
        self.apply(Revoke(1))
        self.assertEqual((self.value(A), self.value(D)), (b"2", None))

    def test_read(self) -> None:
        """A lease is read with its keys."""
        self.apply(Grant(5000), Put(A, b"", 1))
        self.assertEqual(self.query(GetLease(1)), (Lease(1, 5000, True), [A]))
        for lease in (0, 2, -1, 2**63):
            found, keys = self.query(GetLease(lease))
            self.assertEqual((found.alive, keys), (False, []))

    def test_holders(self) -> None:
        """A list of leases shows some of the keys of each."""
        self.apply(*(Grant(5000) for _ in range(3)))
        self.apply(*(Put(f"k{each:02}".encode(), b"v", 1) for each in range(20)))
        first = self.query(GetLeases(0, 2))
        self.assertEqual(([each.lease.id for each in first.items], first.last), ([1, 2], 2))
        shown = first.items[0]
        self.assertEqual((len(shown.items), shown.key_count), (LEASE_KEYS_SHOWN, 20))
        self.assertEqual((shown.items[0].key, shown.items[0].value), (b"00", b"v"))
        rest = self.query(GetLeases(first.last, 2))
        self.assertEqual(([each.lease.id for each in rest.items], rest.last), ([3], 0))
