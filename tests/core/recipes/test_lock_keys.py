"""The keys of a lock, and who holds it."""

import math

from twisted.trial.unittest import SynchronousTestCase

from uring.core.recipes import locks

LEASES = (1, 0xAB, 2**52, 2**60 - 1, 2**63 - 1, -1, -0xAB, -(2**60) + 1, -(2**60), -(2**63))


class KeyTests(SynchronousTestCase):
    def test_lock_keys_end_with_the_lease_id_in_hex(self):
        self.assertEqual(locks.lock_key("jobs", 0xAB), "jobs/00000000000000ab")
        self.assertEqual(locks.lock_key(b"jobs", -1), b"jobs/ffffffffffffffff")
        self.assertEqual(locks.etcd_lock_key(b"jobs", -0xAB), b"jobs/-ab")

    def test_every_lease(self):
        """Both forms are in the queue and in its range, with signed and with unsigned leases."""
        start, end = locks.key_range(b"a/b")
        for lease in LEASES:
            for key in (locks.lock_key(b"a/b", lease), locks.etcd_lock_key(b"a/b", lease)):
                self.assertTrue(start <= key < end, key)
                self.assertEqual(locks.split_key(key), (b"a/b", lease % 2**64))
                self.assertTrue(locks.is_in_queue(b"a/b", key, lease), key)
                self.assertTrue(locks.is_in_queue(b"a/b", key, lease % 2**64), key)
                self.assertFalse(locks.is_in_queue(b"a/b", key, 0), key)
                self.assertFalse(locks.is_in_queue(b"a", key, lease), key)

    def test_other_lease(self):
        """Only a key with 16 digits may have been restored."""
        self.assertTrue(locks.is_in_queue(b"a", b"a/0000000000000001", 2))
        self.assertFalse(locks.is_lock_key(b"a/0000000000000001", 2))
        for digits in (b"1", b"-2", b"-100000000000000", b"0" * 16 + b"2", b"+2", b"2\n", b""):
            self.assertFalse(locks.is_in_queue(b"a", b"a/" + digits, 2), digits)


class HolderTests(SynchronousTestCase):
    def test_limit_in_the_value(self):
        for limit in (2, 10**18, math.inf):
            self.assertEqual(locks.split_limit(locks.with_limit(b"a b", limit)), (limit, b"a b"))
        self.assertEqual(locks.with_limit("me", 5), "uring:limit=5 me")
        self.assertEqual(locks.split_limit(b"uring:limit=0 me"), (1, b"uring:limit=0 me"))

    def test_stricter_limit_applies(self):
        reader = math.inf
        cases = {(): 0, (1, 5): 1, (5, 1, 5): 1, (3, 2, 3): 2, (reader, reader, 1, reader): 2}
        for limits, holders in cases.items():
            self.assertEqual(locks.count_holders(limits), holders, limits)
