"""Records in memory: what they know, and what they forget."""

import random

from twisted.trial.unittest import SynchronousTestCase

from tests.raft_node.store.base import DirectoryTestCase
from tests.selection import slow
from uring.raft_node.store.state_cache import ABSENT_MAX, RECORD_OVERHEAD, RECORDS_MAX, RecordCache


class RecordCacheTests(SynchronousTestCase):
    def test_absence_is_known(self) -> None:
        """That a key was deleted or not found is remembered as well as its value."""
        recent = RecordCache()
        recent.update({b"a": b"1", b"b": None})
        recent.update({b"c": None})
        self.assertEqual(recent.records, {b"a": b"1", b"b": None, b"c": None})
        recent.clear()
        self.assertEqual(recent.records, {})

    def test_single_records(self) -> None:
        """Records that are added one by one are evicted as if they had come by update."""
        single, together = RecordCache(1 << 19), RecordCache(1 << 19)
        for number in range(3 * ABSENT_MAX):
            key, value = b"%d" % number, None if number % 2 else bytes(number % 200)
            single.add(key, value)
            together.update({key: value})
        self.assertEqual(single.records, together.records)
        self.assertLess(len(single.records), 2 * ABSENT_MAX)

    def test_many_keys_deleted_at_once(self) -> None:
        """None of them stays, with or without its old value."""
        cache = RecordCache()
        cache.update({b"0": b"old", b"1": None})
        cache.update({**{b"%d" % number: None for number in range(ABSENT_MAX + 1)}, b"k": b"v"})
        self.assertEqual(cache.records, {b"k": b"v"})

    def test_full(self) -> None:
        """A full cache evicts its oldest records."""
        cache = RecordCache(3 * (RECORD_OVERHEAD + 1))
        for number in range(10):
            cache.update({b"%d" % number: b""})
        self.assertEqual(list(cache.records), [b"7", b"8", b"9"])

    @slow
    def test_many_small_records(self) -> None:
        """The number of records is limited, even if they need little memory."""
        cache = RecordCache()
        cache.update({b"%d" % number: b"" for number in range(RECORDS_MAX + 1)})
        self.assertTrue(0.9 * RECORDS_MAX < len(cache.records) <= RECORDS_MAX)

    def test_replaced(self) -> None:
        """Only the present value of a key counts for the size."""
        cache = RecordCache(2 * (RECORD_OVERHEAD + 1) + 100)
        cache.update({b"a": None})
        for value in (bytes(100), None, None, b"", bytes(100), bytes(100)):
            cache.update({b"b": value})
            self.assertEqual(cache.records, {b"a": None, b"b": value})
        cache.update({b"b": bytes(101)})
        self.assertEqual(list(cache.records), [b"b"])

    @slow
    def test_deleted_keys(self) -> None:
        """Keys that were deleted do not fill the cache."""
        cache = RecordCache(2 * ABSENT_MAX * RECORD_OVERHEAD)
        cache.update({b"kept": None})
        cache.update({b"kept": b"1"})
        for number in range(5 * ABSENT_MAX):
            cache.update({b"%d" % number: b"held"})
            cache.update({b"%d" % number: None})
            self.assertLessEqual(len(cache.records), ABSENT_MAX + 1)
        self.assertEqual(cache.records[b"kept"], b"1")

    def test_too_large(self) -> None:
        """If a new value does not fit, the cache does not keep the old one."""
        cache = RecordCache(1000)
        cache.update({b"a": b"old"})
        cache.update({b"a": bytes(1000)})
        self.assertEqual(cache.records, {})


class StateTests(DirectoryTestCase):
    """The state answers as LevelDB would."""

    @slow
    def test_state_agrees_with_leveldb(self) -> None:
        """Whatever was written, deleted and read before, both say the same."""
        state, chance = self.open().state, random.Random(1)
        state.cache.limit = 20 * RECORD_OVERHEAD
        keys = [b"%d" % number for number in range(60)]
        for index in range(1, 300):
            transaction = state.begin()
            for key in chance.sample(keys, 3):
                if chance.random() < 0.3:
                    transaction.delete(key)
                else:
                    transaction.put(key, b"%d" % index)
            transaction.commit(index, 1)
            for key in chance.sample(keys, 5):
                self.assertEqual(state.get(key), dict(state.iterate(b"")).get(key))

    def test_snapshot_takes_the_place_of_all_of_it(self) -> None:
        """After an installation nothing of the state before is answered."""
        source = self.open(self.base / "source").state
        transaction = source.begin()
        transaction.put(b"new", b"1")
        transaction.commit(9, 1)
        directory = self.open()
        state = directory.state
        transaction = state.begin()
        transaction.put(b"old", b"1")
        transaction.commit(1, 1)
        self.assertEqual((state.get(b"old"), state.get(b"new")), (b"1", None))
        reader, writer = source.snapshot_reader(), state.snapshot_writer()
        following: bytes | None = b""
        while following is not None:
            chunk, following = reader.read(writer.position, 1000)
            writer.write(chunk)
        writer.finish(reader.summary(), reader.meta)
        reader.close()
        directory.install(writer).write()
        self.assertEqual((state.get(b"old"), state.get(b"new")), (None, b"1"))
