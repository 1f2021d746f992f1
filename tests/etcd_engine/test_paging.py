"""Ranges that are read from etcd in several parts."""

from twisted.internet.defer import Deferred
from twisted.trial.unittest import SynchronousTestCase

from uring.core.keyspace.commands import Range, RangeResult
from uring.core.keyspace.records import KeyValue, make_record
from uring.etcd_engine.reads import FIRST_KEYS, PAGE_BYTES, PAGE_KEYS, read_paged


class PagingTests(SynchronousTestCase):
    def counts(self, value_bytes: int) -> list[int]:
        """Read many values of one size, and return how many were read together."""
        record = make_record(1, 1, 1, bytes(value_bytes), 0)
        items = tuple(KeyValue(b"k%03d" % number, record) for number in range(300))
        counts = []

        async def read_part(part: Range) -> RangeResult:
            found = [item for item in items if item.name >= part.key]
            counts.append(part.limit)
            more = len(found) > part.limit
            return RangeResult(1, tuple(found[: part.limit]), 0, more)

        reading = read_paged(Range(b"k", b"l", size=1 << 62), read_part)
        found = self.successResultOf(Deferred.fromCoroutine(reading))
        self.assertEqual((found.revision, found.items), (1, items))
        return counts

    def test_counts(self) -> None:
        """Fewer large values are read together than small ones."""
        self.assertEqual(self.counts(0), [FIRST_KEYS, PAGE_KEYS, PAGE_KEYS])
        self.assertEqual(set(self.counts(PAGE_BYTES // 10)), {FIRST_KEYS, 10})
        self.assertEqual(set(self.counts(PAGE_BYTES)), {FIRST_KEYS, 1})
