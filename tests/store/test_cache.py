"""Records in memory: what they know, and what they forget."""

from __future__ import annotations

import random

from twisted.trial.unittest import SynchronousTestCase

from tests.store.base import DirectoryTestCase
from uring.store.cache import RECORD_OVERHEAD, RecordCache


class RecordCacheTests(SynchronousTestCase):
    def test_absence_is_known(self) -> None:
        """That a key was deleted or not found is remembered as well as its value."""
        recent = RecordCache()
        recent.update({b"a": b"1", b"b": None}, 2 * RECORD_OVERHEAD)
        recent.update({b"c": None}, RECORD_OVERHEAD)
        self.assertEqual(recent.records, {b"a": b"1", b"b": None, b"c": None})
        recent.clear()
        self.assertEqual(recent.records, {})

    def test_full(self) -> None:
        """A full cache begins again with the newest record."""
        recent = RecordCache(10 * RECORD_OVERHEAD)
        for number in range(10):
            recent.update({b"%d" % number: b""}, RECORD_OVERHEAD + 1)
            self.assertEqual(len(recent.records), number % 9 + 1)


class StateTests(DirectoryTestCase):
    """The state answers as LevelDB would."""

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
