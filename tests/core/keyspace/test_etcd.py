"""Transactions have the same results as in etcd."""

from twisted.trial.unittest import SynchronousTestCase

from tests.core.keyspace.etcd import compare
from tests.selection import slow


@slow
class EtcdTests(SynchronousTestCase):
    def test_random_transactions(self) -> None:
        """The seed is fixed, so that a failure repeats.  etcd.py tries other ones."""
        self.assertEqual(compare(1500, 849505280), "")
