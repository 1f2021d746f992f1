"""Changes that etcd gets in one transaction."""

from twisted.trial.unittest import SynchronousTestCase

from uring.core.keyspace.commands import Command, DeleteRange, Grant, Put, Txn
from uring.etcd_engine.writes import BYTES_MAX, CHANGES_MAX, batches


class BatchTests(SynchronousTestCase):
    def sizes(self, *commands: Command) -> list[int]:
        found = list(batches(commands))
        self.assertEqual([each for batch in found for each in batch], list(commands))
        return [len(batch) for batch in found]

    def test_keys(self) -> None:
        """A batch changes each key once."""
        one, two, delete = Put(b"k1", b""), Put(b"k2", b""), DeleteRange(b"k1")
        self.assertEqual(self.sizes(one, two, delete, two), [2, 2])

    def test_others(self) -> None:
        """Ranges, transactions, and everything that concerns leases are separate."""
        put = Put(b"k1", b"")
        for other in (Put(b"k2", b"", 7), Put(b"k2", None), DeleteRange(b"k2", b"k3"), Txn((), ())):
            self.assertEqual(self.sizes(put, other, put), [1, 1, 1])
        self.assertEqual(self.sizes(Grant(1000), Grant(1000)), [1, 1])
        self.assertEqual(self.sizes(), [])

    def test_limits(self) -> None:
        """A batch has neither too many changes nor too many bytes."""
        many = [Put(b"k%d" % n, b"") for n in range(CHANGES_MAX + 1)]
        self.assertEqual(self.sizes(*many), [CHANGES_MAX, 1])
        large = [Put(b"k%d" % n, bytes(BYTES_MAX // 2)) for n in range(3)]
        self.assertEqual(self.sizes(*large), [1, 1, 1])
        self.assertEqual(self.sizes(*many[:3], *large[2:]), [3, 1])
