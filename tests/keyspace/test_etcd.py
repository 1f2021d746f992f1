"""Transactions have the same results as in etcd."""

from __future__ import annotations

import shutil

from twisted.trial.unittest import SkipTest, SynchronousTestCase

from tests.keyspace.etcd import compare


class EtcdTests(SynchronousTestCase):
    def test_random_transactions(self) -> None:
        """The seed is fixed, so that a failure repeats.  tests.keyspace.etcd tries other ones."""
        if shutil.which("etcd") is None:
            raise SkipTest("etcd is not installed (Debian: apt install etcd-server)")
        self.assertEqual(compare(1500, 849505280), "")
